// All sessions, or one of them.

/** @import { Session, Status } from "../types.js" */
/** @import { Polled } from "../lib/poll.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { count, duration, number } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { live } from "../parts/live.js";
import { PAGE_ROWS, table, usePages } from "../parts/table.js";
import { headline } from "../parts/text.js";

/** @param {Session} session */
function locks({ holding, waiting }) {
  const parts = [holding && `holds ${number(holding)}`, waiting && `waits for ${number(waiting)}`];
  return html`<span class=${holding ? "brass" : "soft"}>${parts.filter(Boolean).join(", ") || "none"}</span>`;
}

/** @param {Session[]} sessions */
const sessionTable = (sessions) => table(sessions, ({ id }) => id, [
  ["Client", ({ client }) => html`<b>${client || "unnamed"}</b>`],
  ["Session", ({ id }) => id, "soft"],
  ["Signed in as", ({ principal }) => principal || html`<span class="soft">anonymous</span>`],
  ["Locks", locks],
  ["Handles", ({ handles }) => number(handles), "right"],
  ["Lease", ({ lease_ms }) => duration(lease_ms), "right"],
  ["Open for", ({ open_for_ms }) => duration(open_for_ms), "right"],
]);

/** @param {{ id: number }} props */
function One({ id }) {
  const polled = usePoll(String(id), () => read("sessions", "", { after: Math.max(id - 1, 0), limit: 1 }));
  return live(polled, ({ sessions }) => {
    const isOpen = sessions[0]?.id === id;
    const back = html`<a href=${link("sessions")}>All sessions</a>`;
    return html`
      ${headline(`Session ${id} is ${isOpen ? "open" : "not open"}.`, back)}
      ${isOpen && sessionTable(sessions)}`;
  });
}

/** @param {{ total?: number }} props */
function All({ total }) {
  const { after, buttons } = usePages();
  const polled = usePoll(after, () => read("sessions", "", { after, limit: PAGE_ROWS }));
  return live(polled, ({ sessions, more }) => {
    const open = ((more || after) && total) || sessions.length;
    const title = `${open ? count(open, "session is", "sessions are") : "No session is"} open.`;
    return html`
      ${headline(title, "A client that stays silent for longer than its lease loses its session and its locks.")}
      ${sessionTable(sessions)}
      ${buttons(more, sessions.at(-1)?.id)}`;
  });
}

/** @param {{ cell: Polled<Status>, subject: string }} props */
export function Sessions({ cell, subject }) {
  return /^\d+$/.test(subject) ? html`<${One} id=${Number(subject)} />` : html`<${All} total=${cell.data?.sessions} />`;
}
