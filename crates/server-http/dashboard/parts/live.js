// Shows polled data, and says so when it is missing or out of date.

/** @import { Polled } from "../lib/poll.js" */
import { html } from "../vendor/preact.js";
import { clock } from "../lib/format.js";
import { prose } from "./text.js";

/** @type {Record<number, string>} */
const TITLES = { 401: "Sign in to see this.", 403: "You may not read this.", 404: "There is nothing here." };

/**
 * @template T
 * @param {Polled<T>} polled @param {(data: T) => unknown} show
 */
export function live({ data, readAt = 0, problem, stale }, show) {
  if (data !== undefined) {
    return html`<div class="live">
      ${stale && html`<p class="as-of">Not live: as of ${clock(readAt)}</p>`}
      <div class=${stale ? "stale" : ""}>${show(data)}</div>
    </div>`;
  }
  if (!problem) return html`<p class="soft" aria-busy="true">${stale && "Waiting for the cell…"}</p>`;
  return html`<p class="empty" role="status">
    <b>${TITLES[problem.status] ?? "This cannot be shown."}</b> ${prose(problem.message)}
  </p>`;
}
