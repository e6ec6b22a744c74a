// One session: whose it is, what it holds, and the button that ends it.

/** @import { Handle, SessionDetails } from "../types.js" */
import { html } from "../vendor/preact.js";
import { Problem, fallback, read, write } from "../lib/api.js";
import { count, duration } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { Form, openDialog } from "../parts/dialog.js";
import { live } from "../parts/live.js";
import { pageOf, table, usePages } from "../parts/table.js";
import { figure, headline } from "../parts/text.js";

/** A session that has ended is no error. @param {unknown} error */
function unlessEnded(error) {
  if (Problem.from(error).status !== 404) throw error;
  return null;
}

/** @param {SessionDetails} session */
function end({ id, client, handles, lease_ms }) {
  const options = { waitsMs: lease_ms };
  const action = async () => void (await write("DELETE", "sessions/", String(id), options).catch(unlessEnded));
  const held = handles.filter(({ holding }) => holding).length;
  openDialog(html`<${Form} title="End session ${id}?" verb="End session" danger action=${action}>
    <p><b>${client || "Its client"}</b> loses ${held ? count(held, "lock") : "its locks"} and its ephemeral nodes.</p>
    <p class="soft">The session ends when its client has noticed, or its lease has run out. Lock-delays apply.</p>
  <//>`);
}

/** @param {Handle} handle */
function lock({ holding, waiting }) {
  if (holding) return html`<b class="brass">holds it</b>`;
  return waiting ? "waits for it" : html`<span class="soft">no</span>`;
}

/** @param {SessionDetails} session */
function facts({ client, principal, address, lease_ms, open_for_ms }) {
  return html`<div class="facts">
    ${figure(client || "unnamed", "client")}
    ${figure(principal || "anonymous", "signed in as")}
    ${figure(address ?? "unknown", "address")}
    ${figure(duration(lease_ms), "lease")}
    ${figure(duration(open_for_ms), "open for")}
  </div>
  ${!address && html`<p class="note">
    Only replicas that the client has contacted know its address. They show it to callers who may end the session.
  </p>`}`;
}

/** @param {{ id: string }} props */
export function OneSession({ id }) {
  const pages = usePages();
  const back = html`<a href=${link("sessions")}>All sessions</a>`;
  return live(usePoll(id, () => read("sessions/", id).catch(unlessEnded)), (session) => {
    if (!session) return headline(`Session ${id} is not open.`, back);
    // A session can have several handles on one node, so the place is the key.
    const { rows, buttons } = pageOf(session.handles.map((handle, place) => ({ ...handle, place })), pages);
    return html`
      ${headline(`Session ${id} is open.`, back)}
      ${facts(session)}
      <div class="actions">
        <button class="danger" disabled=${fallback() !== null} onClick=${() => end(session)}>End session…</button>
      </div>
      <section class="below">
        ${table(rows, ({ place }) => place, [
          ["Open node", ({ path }) => html`<a class="name" href=${link("files", path)}>${path}</a>`, "wide"],
          ["Lock", lock],
          ["Ephemeral", ({ ephemeral }) => (ephemeral ? "yes" : "no"), "right soft"],
        ])}
        ${session.handles.length === 0 && html`<p class="empty">The session has no open nodes that you may read.</p>`}
        ${session.more && html`<p class="note">The session has more handles than are listed here.</p>`}
        ${buttons}
      </section>`;
  });
}
