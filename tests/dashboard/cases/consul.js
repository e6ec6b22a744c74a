// What was written through Consul's API: services with their checks, keys and sessions.

import assert from "node:assert/strict";
import { test } from "node:test";
import { cell, open, sees } from "../support/browser.js";
import { DEADLINE_MS, eventually } from "../support/wait.js";

/** The port fails until the cell has the version for it. @param {string} route @param {unknown} [json] */
const put = (route, json) => eventually(async () => {
  const options = { method: "PUT", body: JSON.stringify(json), signal: AbortSignal.timeout(DEADLINE_MS) };
  const response = await fetch(`http://${cell.consul()}/v1/${route}`, options);
  const text = await response.text();
  assert(response.ok, text);
  return text && JSON.parse(text);
});

test("Consul's instances say why they are unhealthy, also without a port", async (t) => {
  const Checks = [
    { Name: "disk", Status: "warning", Output: "91% full" },
    { Name: "ready", Status: "critical", Output: "<img src=x> 503", ServiceID: "shop" },
    { Name: "alive", Status: "passing", ServiceID: "shop" },
  ];
  await put("catalog/register", { Node: "Host-A", Address: "127.0.0.1", Service: { Service: "shop", Port: 80 }, Checks });
  await put("agent/service/register", { Name: "cron" });
  await put("agent/service/maintenance/cron?enable=true&reason=moving");
  const page = await open(t, "#/services", { viewport: { width: 960, height: 720 } });
  await sees(page, "tbody", "cron 1 critical shop 1 critical");
  assert((await page.locator("header").evaluate((header) => header.clientHeight)) < 60, "the header takes one line");
  assert.doesNotMatch(await page.locator("tbody").innerText(), /\.nodes|\.agents/);
  await page.getByRole("link", { name: "shop" }).click();
  await sees(page, "tbody", "host-a@shop critical disk: 91% full ready: <img src=x> 503 127.0.0.1:80");
  await page.goto("/#/services/cron");
  await sees(page, "tbody", /^west@cron critical .*: moving 127.0.0.1 – – no traffic$/);
});

test("Consul's keys show their value, flags and holder, also on a phone", async (t) => {
  const { ID } = await put("session/create", { Name: "vault", TTL: "600s" });
  await put(`kv/vault/lock?acquire=${ID}&flags=3304740253564472344`, "leader");
  await put("kv/vault/seal", "x");
  await put("kv/vaults", "x");
  await put("txn", Array.from({ length: 120 }, (_, n) => ({ KV: { Verb: "set", Key: `many/${n}` } })));
  const page = await open(t, "#/consul", { viewport: { width: 360, height: 740 }, isMobile: true });
  await sees(page, "h1", "Consul's API has 123 keys and 1 session.");
  await sees(page, "tbody", "many/ 100+ keys vault/ 2 keys vaults nobody");
  await sees(page, "tbody", `vault ${ID} west serfHealth 600s 1 key`);
  await page.getByRole("link", { name: "vault/" }).click();
  await sees(page, "tbody", /^vault\/lock vault .* vault\/seal nobody 0 3 B$/);
  await page.getByRole("link", { name: "lock", exact: true }).click();
  await sees(page, ".key", `3304740253564472344 flags vault (${ID.slice(0, 8)}) holds it 1 lock index Value "leader"`);
  assert((await page.evaluate(() => document.documentElement.scrollWidth)) <= 360);
  await put(`session/destroy/${ID}`);
  await sees(page, ".key", "nobody holds it");
});

test("locks, sessions, usage and hosts cover Consul's clients, and services have their owners' names", async (t) => {
  const { ID } = await put("session/create", { Name: "nightly", LockDelay: "0s" });
  await put(`kv/jobs/nightly?acquire=${ID}`, "");
  await put("agent/service/register", { Name: "node_exporter", Port: 9100 });
  const page = await open(t, "#/locks");
  await sees(page, "tbody", `jobs/nightly nightly on west ${ID}`);
  assert.doesNotMatch(await page.locator("h1").innerText(), /No lock/);
  await page.goto("/#/sessions");
  await sees(page, "tbody", `nightly on west ${ID} anonymous jobs/nightly no limit`);
  await page.goto("/#/usage");
  await sees(page, "tbody", "anonymous 127.0.0.1 consul write");
  await sees(page, "tbody", "many/ 850 B 120");
  await page.goto("/#/services");
  await sees(page, "tbody", "node_exporter 1 passing");
  await page.getByRole("link", { name: "See the hosts" }).click();
  await sees(page, "tbody", "Host-A 127.0.0.1 ready: critical <img src=x> 503 disk: warning 91% full alive: passing 1");
  await put(`session/destroy/${ID}`);
});
