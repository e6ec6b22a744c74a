// Each view shows the cell and follows its changes, also by keyboard and on a phone.

import assert from "node:assert/strict";
import { test } from "node:test";
import { answer, button, cell, open, sees } from "../support/browser.js";
import { eventually } from "../support/wait.js";

test("the overview shows the replicas, charts, and a counter that climbs", async (t) => {
  const page = await open(t, "");
  await sees(page, ".replicas", /Replica \d leads/);
  assert.equal(await page.locator(".replicas li").count(), 3);
  await page.locator(".band .led").first().waitFor();
  await cell.call("POST", "counters/demo/big?by=9007199254740992");
  await sees(page, ".charts", /writes? a second \d+ at the peak/);
  await sees(page, ".counters", "/demo/big 9,007,199,254,740,992");
  await cell.call("POST", "counters/demo/big?by=1");
  await sees(page, ".counters", "/demo/big 9,007,199,254,740,993");
});

test("a file is found in the tree, and followed while the tab is visible", async (t) => {
  const name = "50% é?#+";
  const path = `live/${encodeURIComponent(name)}`;
  await cell.call("PUT", `files/${path}`, { body: "first" });
  const page = await open(t, "#/files/live");
  await page.locator(".tree").getByRole("link", { name }).click();
  await sees(page, "pre", "first");
  for (const hidden of [true, false]) {
    await page.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, hidden);
    await page.getByText("Not live").waitFor({ state: hidden ? "visible" : "detached" });
  }
  await cell.call("PUT", `files/${path}`, { body: new Uint8Array([0xff, 0, 0x41]) });
  await sees(page, "pre", "ff 00 41");
  assert.equal(await button(page, "Edit…").count(), 0);
  await cell.call("DELETE", `nodes/${path}`);
  await sees(page, "article", "There is nothing here.");
});

test("a lock shows its holder and its queue, and leads to their sessions", async (t) => {
  const page = await open(t, "#/locks");
  const holder = await cell.lock("/jobs/nightly", "worker-2");
  await cell.lock("/jobs/nightly", "worker-5", { waits: true });
  await sees(page, "table", "/jobs/nightly worker-2 worker-5 is next");
  await page.getByRole("link", { name: "/jobs/nightly" }).click();
  await sees(page, "article", /worker-2 holds the lock.*worker-5 is next/);
  await holder.release();
  await sees(page, "article", "worker-5 holds the lock");
  await page.getByRole("link", { name: "worker-5" }).click();
  await sees(page, "main", /Session \d+ is open.*worker-5 client.*127\.0\.0\.1.*\/jobs\/nightly holds it/);
  await page.getByRole("link", { name: "All sessions" }).click();
  await sees(page, "table", /worker-2.*worker-5/);
});

test("a lock and a session are found by filter, and the session is ended", async (t) => {
  const worker = await cell.lock("/jobs/stuck", "stuck-worker");
  const page = await open(t, "#/locks");
  await page.getByLabel("Filter").fill("JOBS stuck-w");
  await sees(page, "tbody", /^\/jobs\/stuck stuck-worker nobody \d+ s$/);
  await page.getByRole("link", { name: "Sessions" }).click();
  await sees(page, "h1", "open.");
  await page.getByLabel("Filter").fill("stuck");
  await sees(page, "tbody", /^stuck-worker/);
  await page.getByRole("link", { name: "stuck-worker" }).click();
  await button(page, "End session…").click();
  await sees(page, "dialog", "stuck-worker loses 1 lock");
  await Promise.all([answer(page, "End session"), eventually(worker.expectEnded).then(worker.close)]);
  await sees(page, "h1", "is not open");
});

test("services show their health, the worst first", async (t) => {
  const json = { address: "127.0.0.1", port: 8080 };
  for (const id of ["api/api-1", "web/web-1", "web/web-2"]) await cell.call("PUT", `services/${id}`, { json });
  const page = await open(t, "#/services");
  await sees(page, "h1", "All instances are passing.");
  const metadata = { "check-failure": "Connection refused (os error 111)", "check-failing-since": "1790000000" };
  await cell.call("PUT", "services/web/web-2", { json: { ...json, health: "critical", metadata } });
  await sees(page, "tbody", /^ ?web 1 passing, 1 critical api/);
  await page.getByRole("link", { name: "web" }).click();
  await sees(page, "tbody", /web-2 critical since Sep 2\d, 2026.* Connection refused 127.0.0.1:8080.*web-1 passing/);
  await page.getByLabel("Filter").fill("passing");
  await sees(page, "tbody", /^web-1/);
});

test("a large directory keeps the document small", async (t) => {
  await cell.call("PUT", "directories/large");
  for (let first = 1000; first < 2000; first += 125) {
    const then = Array.from({ length: 125 }, (_, n) => ({ set: { path: `/large/n${first + n}`, contents: "x" } }));
    await cell.call("POST", "transactions", { json: { then } });
  }
  const page = await open(t, "#/files/large");
  await button(page, "Next").click();
  await sees(page, "tbody", /^n1050/);
  await sees(page, ".tree", "n1000");
  assert((await page.locator("*").count()) < 600);
  await page.getByLabel("Show names after").fill("n199");
  await page.getByRole("link", { name: "n1999" }).click();
  await sees(page, ".tree [aria-current=page]", "n1999");
});

test("a file is found and changed by keyboard alone", async (t) => {
  for (const name of ["a", "b"]) await cell.call("PUT", `files/keys/${name}`, { body: `file ${name}` });
  const page = await open(t, "");
  /** @param {string} text */
  async function tabTo(text, key = "Tab") {
    for (let presses = 0; presses < 200; presses += 1) {
      await page.keyboard.press(key);
      if ((await page.evaluate(() => document.activeElement?.textContent?.trim())) === text) return;
    }
    assert.fail(`${key} does not reach ${text}`);
  }
  await page.keyboard.press("/");
  await page.keyboard.type("/keys/a\n");
  await sees(page, ".tree", "keys 2 a b");
  await tabTo("/");
  await tabTo("b", "ArrowDown");
  await page.keyboard.press("Enter");
  await sees(page, "pre", "file b");
  await tabTo("Edit…");
  await page.keyboard.press("Enter");
  await page.keyboard.press("ControlOrMeta+A");
  await page.keyboard.type("x/y");
  await tabTo("Review…");
  await page.keyboard.press("Enter");
  await sees(page, ":focus", /^Save$/);
  await page.keyboard.press("Enter");
  await sees(page, "article pre", "x/y");
});

test("no view scrolls sideways on a phone", async (t) => {
  const long = "w".repeat(60);
  const page = await open(t, "", { viewport: { width: 360, height: 740 }, isMobile: true, colorScheme: "dark" });
  await cell.call("PUT", `files/phone/${long}`, { body: long.repeat(5) });
  await cell.call("PUT", `services/${long}/${long}`, { json: { address: "::1", port: 80 } });
  await cell.lock(`/phone/${long}`, long);
  for (const view of ["", "files/phone", `files/phone/${long}`, "locks", "sessions", "services", `services/${long}`]) {
    await page.goto(`/#/${view}`);
    await eventually(async () => assert((await page.title()).toLowerCase().startsWith(view.replace(/^\w+\//, ""))));
    await sees(page, ".live", view ? long : "a second");
    assert((await page.evaluate(() => document.documentElement.scrollWidth)) <= 360, view);
  }
});
