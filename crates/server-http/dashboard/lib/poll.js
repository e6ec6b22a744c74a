// Keeps what is on screen up to date. Polling costs the same however fast the data changes; a watch would not.

import { useEffect, useState } from "../vendor/preact.js";
import { Problem } from "./api.js";

/**
 * @template T
 * @typedef {{ data?: T, readAt?: number, problem?: Problem, stale?: boolean }} Polled
 */

/** Data is marked as stale once its update has taken this long. */
const STALE_AFTER_MS = 2000;

/** @type {Set<() => void>} */
const polls = new Set();

/** Updates everything now. */
export const refresh = () => polls.forEach((poll) => poll());

document.addEventListener("visibilitychange", refresh);

/**
 * Calls `load` repeatedly while the tab is visible, one call at a time. A new `key` discards the data.
 * @template T
 * @param {string} key @param {(previous?: T) => Promise<T>} load @param {number} [pauseMs]
 * @returns {Polled<T>}
 */
export function usePoll(key, load, pauseMs = 1000) {
  const [state, setState] = useState({ key, polled: /** @type {Polled<T>} */ ({}) });
  useEffect(() => {
    /** @type {Polled<T>} */
    let polled = {};
    let busy = false;
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let timer;

    /** @param {Polled<T>} next */
    function publish(next) {
      polled = next;
      if (polls.has(poll)) setState({ key, polled });
    }
    const markStale = () => publish({ ...polled, stale: true });

    async function poll() {
      if (busy || !polls.has(poll)) return;
      clearTimeout(timer);
      if (document.hidden) return markStale();
      busy = true;
      timer = setTimeout(markStale, STALE_AFTER_MS);
      try {
        publish({ data: await load(polled.data), readAt: Date.now() });
      } catch (error) {
        const problem = Problem.from(error);
        // What was deleted, or may no longer be read, leaves the screen.
        publish(problem.isTemporary ? { ...polled, problem, stale: true } : { problem });
      }
      busy = false;
      clearTimeout(timer);
      timer = setTimeout(poll, pauseMs);
    }

    polls.add(poll);
    poll();
    return () => void polls.delete(poll);
  }, [key]);
  return state.key === key ? state.polled : {};
}
