// What the page shows while replicas fail. The last test ends the cell.

import assert from "node:assert/strict";
import { test } from "node:test";
import { cell, open, sees } from "../support/browser.js";
import { REPLICAS } from "../support/cell.js";
import { eventually } from "../support/wait.js";

test("a fail-over is seen, also in a page that the killed leader served", async (t) => {
  await cell.call("POST", "counters/beats?by=1");
  const leader = await eventually(async () => (await cell.call("GET", "status")).leader ?? assert.fail("no leader"));
  const follower = (leader % REPLICAS.length) + 1;
  const atLeader = await open(t, "", { origin: cell.origin(leader) });
  const pages = [atLeader, await open(t, "", { origin: cell.origin(follower) })];
  for (const page of pages) await page.locator(".band .led").first().waitFor({ state: "attached" });

  await cell.kill(leader);
  await cell.call("POST", "counters/beats?by=1", { replica: follower });
  for (const page of pages) {
    await sees(page, ".verdict.warn, .problems", new RegExp(`replica ${leader}`, "i"));
    await sees(page, ".replicas", `Replica ${leader} does not answer`);
    await sees(page, ".verdict", new RegExp(`Replica [^${leader}] took over`));
    await sees(page, ".charts", "took over");
    await sees(page, ".counters", "/beats 2");
  }
  await atLeader.getByRole("link", { name: "/beats" }).click();
  await sees(atLeader, "button:disabled", "Add…");
  const other = await atLeader.getByRole("link", { name: "open its dashboard" }).getAttribute("href");
  assert(REPLICAS.some((replica) => replica !== leader && other === `${cell.origin(replica)}/#/files/beats`));

  cell.startReplica(leader);
  await sees(atLeader, "button:enabled", "Add…");
  await atLeader.goBack();
  await sees(atLeader, ".feed", "was back after");
  // The restarted replica knows nothing of this; the page has kept it.
  await sees(atLeader, ".charts", "took over");
});

test("without a majority, and then without any replica, old data is marked as old", async (t) => {
  const page = await open(t, "");
  await page.locator(".counters").waitFor();
  await Promise.all([cell.kill(2), cell.kill(3)]);
  await page.locator(".verdict.bad").waitFor();
  await sees(page, ".live:has(.counters)", "Not live");
  await cell.kill(1);
  await sees(page, "h1", "No replica answers.");
  await sees(page, ".live:has(.replicas)", "Not live");
});
