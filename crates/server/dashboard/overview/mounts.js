// The directories that this cell shares with other cells.

import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { table } from "../parts/table.js";

export function Mounts() {
  const { data } = usePoll("cells", () => read("cells"), 5000);
  const mounts = data?.mounts.filter(({ state }) => state !== "removed") ?? [];
  return mounts.length > 0 && html`<section><h2>Mounts</h2>${table(mounts, ({ path }) => path, [
    ["Directory", ({ path }) => html`<a href=${link("files", path)}>${path}</a>`],
    ["Cells", ({ cells }) => cells.join(", ")],
    ["Home", ({ home }) => home],
    ["State", ({ state }) => html`<span class=${state === "closed" ? "state-text bad" : ""}>${state}</span>`],
  ])}<p class="soft">This dashboard shows only the nodes that this cell stores.</p></section>`;
}
