// Numbers, times and messages as people read them.

/** @typedef {number | null | undefined} Measurement */

const UNKNOWN = "–";
const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const CLOCK = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" });
const DATE = new Intl.DateTimeFormat("en", { dateStyle: "medium", timeStyle: "short", hourCycle: "h23" });
const LIST = new Intl.ListFormat("en-GB");

/** @param {number} value */
const rounded = (value) => (value < 9.95 ? value.toFixed(1) : WHOLE.format(value));

/** @param {Measurement | string} value Counters come as text, because a double cannot hold 64 bits. */
export function number(value) {
  return value == null ? UNKNOWN : WHOLE.format(typeof value === "string" ? BigInt(value) : value);
}

/** @param {number} value @param {string} one @param {string} [many] */
export const count = (value, one, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;

/** @param {Measurement} value */
export function bytes(value) {
  if (value == null) return UNKNOWN;
  if (value < 1024) return `${value} B`;
  const power = Math.floor(Math.log2(value) / 10);
  return `${rounded(value / 1024 ** power)} ${"KMGTPE"[power - 1]}iB`;
}

/** @param {Measurement} micros */
export function latency(micros) {
  if (micros == null) return UNKNOWN;
  if (micros < 100) return `${number(micros)} µs`;
  return micros < 1e6 ? `${rounded(micros / 1e3)} ms` : `${rounded(micros / 1e6)} s`;
}

/** @param {Measurement} millis */
export function duration(millis) {
  if (millis == null) return UNKNOWN;
  const seconds = Math.round(millis / 1000);
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 2 * 3600) return `${Math.round(seconds / 60)} min`;
  return seconds < 2 * 86400 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86400)} d`;
}

/** @param {number} millis */
export const clock = (millis) => CLOCK.format(millis);

/** @param {number} millis */
export const date = (millis) => (Number.isNaN(new Date(millis).getTime()) ? UNKNOWN : DATE.format(millis));

/** Such as "1, 2 and 3", with each item once. @param {(string | number)[]} items */
export const series = (items) => LIST.format(new Set(items.map(String)));

/** The number of an error adds nothing to its text. @param {string} text */
export const readable = (text) => text.replaceAll(/ \(os error \d+\)/g, "");

/** Gives a message of the server a capital letter and a full stop. @param {string} text */
export function sentence(text) {
  // A refusal begins with the name of a principal, which keeps its case.
  const begun = /^\S+ may not /.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1);
  return begun + (/[^.?!]$/.test(text) ? "." : "");
}
