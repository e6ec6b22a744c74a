// Waiting for something to become true.

import { setTimeout as sleep } from "node:timers/promises";

/** Only a test that fails waits this long. */
export const DEADLINE_MS = 60_000;

/**
 * Calls `attempt` until it no longer throws.
 * @template T
 * @param {() => Promise<T>} attempt
 */
export async function eventually(attempt) {
  const deadline = performance.now() + DEADLINE_MS;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (performance.now() > deadline) throw error;
      await sleep(100);
    }
  }
}
