// Who holds a lock, and who waits for it.

/** @import { Lock, Party } from "../types.js" */
import { html } from "../vendor/preact.js";
import { duration, number } from "../lib/format.js";
import { link } from "../lib/paths.js";

const SHOWN = 20;

/** @param {Party} party */
export const who = ({ session, client }) => html`
  <a href=${link("sessions", session)}>${client || `session ${session}`}</a>`;

/** @param {Party[]} parties @param {number} total @param {(party: Party, place: number) => unknown} show */
function items(parties, total, show) {
  const shown = parties.slice(0, SHOWN);
  return [shown.map(show), total > shown.length && html`<li>and ${number(total - shown.length)} more</li>`];
}

/** @param {Lock} lock */
export function lockQueue({ shared, holders, holder_count, waiters, waiter_count, delay_left_ms, withheld }) {
  return html`<section aria-label="Lock">
    <ul class="holders">
      ${items(holders, holder_count, (party) => html`<li key=${party.session}>
        <div>
          <b class="brass">${who(party)}</b> ${shared ? "shares" : "holds"} the lock
          <p class="soft">session ${party.session}${party.principal && `, signed in as ${party.principal}`}</p>
        </div>
        <time>for ${duration(party.for_ms)}</time>
      </li>`)}
      ${withheld && html`<li>The lock is ${withheld}</li>`}
      ${!withheld && delay_left_ms > 0 && html`<li>
        A holder lost this lock, so the lock-delay applies <time>${duration(delay_left_ms)} left</time>
      </li>`}
    </ul>
    <ol class="queue">
      ${items(waiters, waiter_count, (party, place) => html`<li key=${party.session}>
        <span>${who(party)}${place === 0 && " is next"}${party.shared && " (shared)"}</span>
        <time class="soft">waiting for ${duration(party.for_ms)}</time>
      </li>`)}
    </ol>
  </section>`;
}
