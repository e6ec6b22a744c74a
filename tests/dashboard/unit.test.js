// The parts of the dashboard that need no browser.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { applyEdit, editable } from "../../crates/server-http/dashboard/files/contents.js";
import { level } from "../../crates/server-http/dashboard/keyspace/levels.js";
import { indent } from "../../crates/server-http/dashboard/lib/json.js";
import { link, parseLink } from "../../crates/server-http/dashboard/lib/paths.js";
import { scan } from "../../crates/server-http/dashboard/lib/scan.js";
import { findings } from "../../crates/server-http/dashboard/overview/findings.js";
import { periods, stretches, timeline } from "../../crates/server-http/dashboard/overview/timeline.js";

/** @param {number} second @param {number | null} leader @param {number[]} up */
const sample = (second, leader, up, write_p99_us = 1) => ({
  time_ms: second * 1000, leader, up, writes_per_second: 0, reads_per_second: 0, failed_per_second: 0,
  write_p50_us: null, write_p99_us, read_p50_us: null, read_p99_us: null,
});

test("the vendored library is the published one", () => {
  const read = (/** @type {string} */ path) => readFileSync(new URL(path, import.meta.url));
  const published = read("node_modules/htm/preact/standalone.module.js");
  assert(read("../../crates/server-http/dashboard/vendor/preact.js").equals(published));
});

test("waiting reads leave connections for the status", async (t) => {
  Object.assign(globalThis, { location: { origin: "", pathname: "/" } });
  const fetch = t.mock.method(globalThis, "fetch", async () => new Response("{}"));
  const { read, readStatus } = await import("../../crates/server-http/dashboard/lib/api.js");
  await Promise.all([...Array.from({ length: 10 }, () => read("nodes", "/")), readStatus()]);
  assert.equal(fetch.mock.calls[4]?.arguments[0], "/v1/status");
});

test("an edit keeps the bytes around the changed lines", () => {
  const texts = ["", "\n", "a", "a\na\n", "a\na\na\n", "\uFEFFa\r\nb", "a\rb\r\nc\n"];
  for (const text of texts) {
    assert.equal(applyEdit(text, editable(text)).text, text);
    for (const draft of texts.map(editable)) assert.equal(editable(applyEdit(text, draft).text), draft);
  }
  assert.equal(applyEdit("a\r\nb\nc\n", "a\nx\nb\nc\n").text, "a\r\nx\r\nb\nc\n");
});

test("links carry any name, and survive a typed percent sign", () => {
  assert.deepEqual(parseLink(link("files", "/a b/%2F#?")), { view: "files", subject: "a b/%2F#?" });
  assert.deepEqual(parseLink("#/files/100%/"), { view: "files", subject: "100%" });
});

test("a take-over is found across samples without a leader, and breaks the band", () => {
  const samples = [sample(1, 1, [1, 2]), sample(2, null, [2]), sample(3, 2, [2]), sample(4, 2, [1, 2])];
  assert.deepEqual(timeline(samples).changes, [
    { time: 2000, replica: 1, kind: "down" },
    { time: 3000, replica: 2, kind: "led", from: 1 },
    { time: 4000, replica: 1, kind: "up", after: 2000 },
  ]);
  assert.deepEqual(periods(samples, 1), [{ from: 0, to: 1000, led: true }, { from: 3000, to: 4000, led: false }]);
});

test("a long line has few points, and keeps its peaks and gaps", () => {
  const samples = Array.from({ length: 900 }, (_, second) => sample(second, 1, [1], second === 100 ? 99 : 1));
  const line = stretches(timeline(samples.toSpliced(400, 60)), (sample) => sample.write_p99_us, Math.max);
  assert.equal(line.length, 2);
  assert(line.flat().length <= 150 && line.flat().some(({ value }) => value === 99));
});

test("indenting JSON changes only the space between its tokens", () => {
  const value = { "a b": [1, { c: '\\" ,:{[ ]' }, [], {}], d: null };
  assert.equal(indent(JSON.stringify(value)), JSON.stringify(value, null, 2));
  assert.equal(indent('{"2":1.0, "1":[ ],"1":"\\u0041"}\n'), '{\n  "2": 1.0,\n  "1": [],\n  "1": "\\u0041"\n}\n');
});

test("a search reads a bounded part of a long list, and goes on where it stopped", async () => {
  /** @param {string} after @param {number} limit */
  const load = async (after, limit) => ({ rows: Array.from({ length: limit }, (_, n) => +after + n + 1), more: true });
  const search = (/** @type {string} */ after) => scan({ load, name: String }, (row) => row % 3000 === 0, after, 1);
  assert.deepEqual(await search(""), { rows: [3000], more: true, last: "5000" });
  assert.deepEqual(await search("5000"), { rows: [6000], more: true, last: "8999" });
});

test("a level of keys jumps over large branches, and loses nothing between its pages", async () => {
  const all = ["/a", ...Array.from({ length: 1000 }, (_, n) => `/b/${1000 + n}`), "/b0", "/c/1", "/c/2", "/d"];
  const facts = { create_revision: 1, mod_revision: 1, version: 1, length: 0, lease: null };
  /** @param {string} after */
  async function load(after) {
    const keys = all.filter((key) => key > after.replaceAll("\\xff", "\xff")).map((key) => ({ key, ...facts }));
    return { keys: keys.slice(0, 10), more: keys.length > 10 };
  }
  const { rows, last } = await level(load, "", "", 4);
  const shown = rows.map(({ branch, first, size, partial }) => `${branch ?? first.key} ${size}${partial ? "+" : ""}`);
  assert.deepEqual(shown, ["/a 1", "/b/ 9+", "/b0 1", "/c/ 2"]);
  assert.deepEqual((await level(load, "", last, 4)).rows.map(({ first }) => first.key), ["/d"]);
});

test("replicas that report the same make one finding", () => {
  const problems = [1, 3].map((replica) => ({
    severity: /** @type {const} */ ("degraded"), replica, what: `replica ${replica}: no space`, detail: "", advice: "",
  }));
  const title = "replicas 1 and 3 have a problem";
  assert.deepEqual(findings(problems, []), [{ title, texts: ["no space"], replicas: [1, 3] }]);
});
