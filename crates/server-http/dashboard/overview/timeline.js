// What the samples of the last minutes say: who led when, what happened, and the points of the charts.

/** @import { Sample } from "../types.js" */
/** @typedef {{ time: number, replica: number, kind: "led" | "down" | "up", from?: number, after?: number }} Change */
/** @typedef {ReturnType<typeof timeline>} Timeline */

export const LONGEST_SPAN_MS = 15 * 60_000;
const SHORTEST_SPAN_MS = 10_000;
/** Nothing is known about the time between samples that are further apart than this. */
const GAP_MS = 5000;
const MOST_POINTS = 150;

/** The span grows with the history, so that a new cell fills its charts. @param {Sample[]} samples */
export function timeline(samples) {
  const end = samples.at(-1)?.time_ms ?? 0;
  const span = Math.max(end - (samples[0]?.time_ms ?? end), SHORTEST_SPAN_MS);
  /** The position of a time, from 0 to 100. @param {number} time */
  const x = (time) => Math.max(0, 100 - (100 * (end - time)) / span);
  return { samples, end, span, x, changes: changes(samples) };
}

/** @param {Sample[]} samples */
function changes(samples) {
  /** @type {Change[]} */
  const found = [];
  let leader = samples[0]?.leader;
  let up = samples[0]?.up ?? [];
  for (const sample of samples) {
    const time = sample.time_ms;
    for (const replica of up.filter((replica) => !sample.up.includes(replica))) {
      found.push({ time, replica, kind: "down" });
    }
    for (const replica of sample.up.filter((replica) => !up.includes(replica))) {
      const down = found.findLast((change) => change.replica === replica && change.kind === "down");
      found.push({ time, replica, kind: "up", after: down && time - down.time });
    }
    if (sample.leader !== null && sample.leader !== leader) {
      found.push({ time, replica: sample.leader, kind: "led", from: leader ?? undefined });
      leader = sample.leader;
    }
    up = sample.up;
  }
  return found;
}

/** The periods in which a replica led or followed. @param {Sample[]} samples @param {number} replica */
export function periods(samples, replica) {
  /** @type {{ from: number, to: number, led: boolean }[]} */
  const found = [];
  let previous = -Infinity;
  for (const { time_ms: to, leader, up } of samples) {
    const from = to - previous > GAP_MS ? to - 1000 : previous;
    const led = leader === replica;
    const last = found.at(-1);
    previous = to;
    if (!up.includes(replica)) continue;
    if (last?.to === from && last.led === led) last.to = to;
    else found.push({ from, to, led });
  }
  return found;
}

/**
 * The unbroken stretches of a line. In a long span, `combine` makes one point of several samples.
 * @param {Timeline} timeline @param {(sample: Sample) => number | null} measure
 * @param {(...values: number[]) => number} combine
 */
export function stretches({ samples, span, x }, measure, combine) {
  const step = span < MOST_POINTS * 1000 ? 1 : Math.ceil(span / MOST_POINTS / 1000) * 1000;
  /** @type {{ time: number, values: number[] }[][]} */
  const found = [];
  for (const sample of samples) {
    const [time, value, last] = [sample.time_ms, measure(sample), found.at(-1)?.at(-1)];
    if (value === null) continue;
    // Groups begin at multiples of the step, so that the line keeps its shape as it moves.
    if (!last || time - last.time > step + GAP_MS) found.push([{ time, values: [value] }]);
    else if (Math.floor(time / step) === Math.floor(last.time / step)) last.values.push(value);
    else found.at(-1)?.push({ time, values: [value] });
  }
  return found.map((stretch) => stretch.map(({ time, values }) => ({ x: x(time), value: combine(...values) })));
}
