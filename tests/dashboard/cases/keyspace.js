// The keyspace of etcd's clients: its figures, its keys, and who may see them.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, cell, open, sees } from "../support/browser.js";
import { DEADLINE_MS } from "../support/wait.js";

/** Calls etcd's JSON gateway. @param {string} call @param {unknown} request @param {string} [token] */
async function etcd(call, request, token) {
  const headers = { "Content-Type": "application/json", ...(token && { Authorization: `Bearer ${token}` }) };
  const options = { method: "POST", headers, body: JSON.stringify(request), signal: AbortSignal.timeout(DEADLINE_MS) };
  const response = await fetch(`${cell.origin()}/v3/${call}`, options);
  assert(response.ok, await response.text());
}

/** Each character stands for one byte. @param {string} key @param {string} value */
const put = (key, value, lease = 0) => ({ key: btoa(key), value: btoa(value), lease });

test("keys are found level by level and by prefix, page by page", async (t) => {
  const page = await open(t, "#/keys");
  await sees(page, "main", /The keyspace has no keys.*never compacted.*etcdctl put/);
  const success = Array.from({ length: 60 }, (_, n) => ({ request_put: put(`/registry/pods/web-${100 + n}`, "x") }));
  await etcd("kv/txn", { success });
  await etcd("kv/put", put("/other", ""));
  await sees(page, "h1", "The keyspace has 61 keys.");
  // The list is polled on its own. Without this key, it would look the same before and after the click.
  await sees(page, "tbody", /^\/other .* \/registry\/ 60 keys ?$/);
  await page.getByRole("link", { name: "/registry/" }).click();
  await page.getByRole("link", { name: "pods/" }).click();
  await sees(page, "tbody", /^\/registry\/pods\/web-100/);
  await button(page, "Next").click();
  await sees(page, "tbody", /^\/registry\/pods\/web-150/);
  await page.getByLabel("Key prefix").fill("/o");
  await page.keyboard.press("Enter");
  await sees(page, "tbody", /^\/other none 1 3 0 B$/);
});

test("a key of any bytes shows its lease and its revisions, as text, and on a phone", async (t) => {
  const [key, markup] = [`//<b>%41\x00\xff${"w".repeat(60)}`, "<img src=x onerror=alert(1)>"];
  await etcd("lease/grant", { ID: 26, TTL: 600 });
  await etcd("kv/put", put(key, "first\x1b"));
  const page = await open(t, "#/keys///", { viewport: { width: 360, height: 740 }, isMobile: true });
  await page.getByRole("link", { name: "<b>%41\\x00\\xff" }).click();
  await sees(page, "pre", "first\\x1b");
  await etcd("kv/put", put(key, markup, 26));
  await sees(page, ".key", `000000000000001a lease of 10 min Value ${markup}`);
  assert.equal(await page.locator("main img, .path b, .name b").count(), 0);
  assert((await page.evaluate(() => document.documentElement.scrollWidth)) <= 360);
  assert((await page.locator("header nav").evaluate((views) => views.clientHeight)) < 50, "the views take one line");
  await page.locator(".versions button").last().click();
  await sees(page, ".key", /Value at revision \d+ first/);
});

test("the keys leave the screen once etcd's Auth is enabled", async (t) => {
  await etcd("auth/user/add", { name: "root", options: { no_password: true } });
  await etcd("auth/user/grant", { user: "root", role: "root" });
  await etcd("kv/put", put("secret", "for root"));
  const page = await open(t, "#/keys/secret");
  await sees(page, "pre", "for root");
  await etcd("auth/enable", {});
  await sees(page, "main", /^You may not read this.*the ACL etcd\.$/);
  await etcd("auth/disable", {}, await cell.run("token", "create", "root", "--key-file", "cell.key"));
  await sees(page, "pre", "for root");
});
