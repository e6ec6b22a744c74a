// The entries of a directory, page by page.

/** @import { Entry } from "../types.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { bytes, count, number } from "../lib/format.js";
import { child, link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { PAGE_ROWS, table, usePages } from "../parts/table.js";

/** @param {Entry} entry */
function summary({ kind, stat, value_text }) {
  if (!stat) return "no access";
  if (kind === "counter") return html`<b class="value">${number(value_text)}</b>`;
  return kind === "file" ? bytes(stat.length) : count(stat.children, "entry", "entries");
}

/** @param {{ path: string, size: number }} props */
export function Directory({ path, size }) {
  const { after, skipTo, buttons } = usePages();
  const listing = usePoll(after, () => read("directories", path, { after, limit: PAGE_ROWS }), 500);
  const skip = (/** @type {{ target: HTMLInputElement }} */ { target }) => skipTo(target.value);
  return html`<section>
    ${size > PAGE_ROWS && html`<label class="skip">
      Show names after <input onInput=${skip} autocapitalize="none" spellcheck=${false} />
    </label>`}
    ${live(listing, ({ entries, more }) => html`
      ${table(entries, ({ name }) => name, [
        ["Name", ({ name }) => html`<a class="name" href=${link("files", child(path, name))}>${name}</a>`, "wide"],
        ["Kind", ({ kind, stat, locked }) => html`
          ${stat?.ephemeral && "ephemeral "}${kind}${locked && html`, <span class="brass">locked</span>`}`, "soft"],
        ["Contents", summary, "right soft"],
      ])}
      ${entries.length === 0 && html`<p class="empty">${after ? "No more entries." : "This directory is empty."}</p>`}
      ${buttons(more, entries.at(-1)?.name)}`)}
  </section>`;
}
