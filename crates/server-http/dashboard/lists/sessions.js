// All sessions.

/** @import { Session, Status } from "../types.js" */
/** @import { Polled } from "../lib/poll.js" */
/** @import { List } from "../parts/filter.js" */
import { html } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { count, duration, number } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { Matches, useFilter } from "../parts/filter.js";
import { live } from "../parts/live.js";
import { PAGE_ROWS, table, usePages } from "../parts/table.js";
import { headline } from "../parts/text.js";
import { OneSession } from "./session.js";
import { sessionsOf, useOtherStores } from "./stores.js";

/** @param {Session} session */
function locks({ holding, waiting }) {
  const parts = [holding && `holds ${number(holding)}`, waiting && `waits for ${number(waiting)}`];
  return html`<span class=${holding ? "brass" : "soft"}>${parts.filter(Boolean).join(", ") || "none"}</span>`;
}

/** @param {Session[]} sessions */
const sessionTable = (sessions) => table(sessions, ({ id }) => id, [
  ["Client", ({ id, client }) => html`<a href=${link("sessions", id)}><b>${client || "unnamed"}</b></a>`],
  ["Session", ({ id }) => id, "soft"],
  ["Signed in as", ({ principal }) => principal || html`<span class="soft">anonymous</span>`],
  ["Locks", locks],
  ["Handles", ({ handles }) => number(handles), "right"],
  ["Lease", ({ lease_ms }) => duration(lease_ms), "right"],
  ["Open for", ({ open_for_ms }) => duration(open_for_ms), "right"],
]);

/** @type {List<Session>} */
const SESSIONS = {
  load: (after, limit) => read("sessions", "", { after, limit }).then(({ sessions: rows, more }) => ({ rows, more })),
  name: ({ id }) => String(id),
  texts: ({ id, client, principal }) => [id, client, principal || "anonymous"],
  show: sessionTable,
};

/** @param {{ total?: number }} props */
function All({ total }) {
  const { after, buttons } = usePages();
  const { filter, field } = useFilter("Client, session or principal");
  const others = useOtherStores(sessionsOf, filter);
  return live(usePoll(after, () => SESSIONS.load(after, PAGE_ROWS)), ({ rows: sessions, more }) => {
    const open = ((more || after) && total) || sessions.length;
    const where = others.sections.some(Boolean) ? " in the tree" : "";
    const title = `${open ? count(open, "session is", "sessions are") : "No session is"} open${where}.`;
    return html`
      ${headline(title, "A client that stays silent for longer than its lease loses its session and its locks.")}
      ${field}
      ${filter
        ? html`<${Matches} key=${filter} list=${SESSIONS} filter=${filter} />`
        : [sessionTable(sessions), buttons(more, sessions.at(-1)?.id)]}
      ${others.sections}`;
  });
}

/** @param {{ cell: Polled<Status>, subject: string }} props */
export function Sessions({ cell, subject }) {
  if (/^\d+$/.test(subject)) return html`<${OneSession} key=${subject} id=${subject} />`;
  return html`<${All} total=${cell.data?.sessions} />`;
}
