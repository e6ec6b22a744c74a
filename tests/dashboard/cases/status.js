// What the overview and the page of a replica make of warnings. The tests add those to the real status.

/** @import { Status } from "../../../crates/server-http/dashboard/types.js" */
import assert from "node:assert/strict";
import { test } from "node:test";
import { cell, open, sees } from "../support/browser.js";

test("the page of cells says why a mirror is not being updated", async (t) => {
  const place = { target: { path: "/copy" }, cell: "east", source: { path: "/config" } };
  const mirror = { ...place, state: "interrupted", revision: 42, age_ms: 600_000, trouble: "no answer in time" };
  const page = await open(t, "#/cells");
  await page.route(/v1.mirrors/, (route) => route.fulfill({ json: { mirrors: [mirror], followers: [] } }));
  await sees(page, "main", /copy.*config in east.*interrupted No answer in time.*42.*10 min/);
});

test("plain text is not called well, a warning gets a short headline, and a replica has a page", async (t) => {
  /** @type {Status} */
  const status = await cell.call("GET", "status");
  const figures = status.replicas[0]?.figures ?? assert.fail("replica 1 has no figures");
  for (const replica of status.replicas) Object.assign(replica.figures ?? {}, { warnings: [] });
  figures.warnings = [{ about: "plain_text", text: "the client port accepts plain text" }];
  figures.certificate_expires = status.time_ms / 1000 + 40 * 86400;
  Object.assign(status, { health: "ok", problems: [], backups: { age_ms: 600_000, archive_lag_ms: null } });
  const page = await open(t, "");
  await page.route(/v1.status/, (route) => route.fulfill({ json: status }));
  await sees(page, "h1", "The cell works, but accepts plain text.");
  await sees(page, ".cell-facts", `${figures.version} binary version`);
  await sees(page, ".cell-facts", /10 min ago newest backup in 40 d a certificate expires.*keyspace/);

  const text = "cannot write to /backups: No such file or directory (os error 2)";
  figures.warnings.push({ about: "backup", text });
  status.health = "degraded";
  status.problems = [{ severity: "degraded", replica: 1, what: `replica 1: ${text}`, detail: "", advice: "" }];
  await sees(page, "h1", /^Replica 1 has a problem with backups\.$/);
  await page.locator(".verdict").getByRole("link", { name: "Replica 1" }).click();
  await sees(page, "main", /No such file or directory\..*The client port accepts plain text.*entries applied/);
});

test("the overview shows the state, the lag and the comparison of a move from etcd", async (t) => {
  const moving = { state: "switching_back", lag: 12, compared_revision: 4000, differs: false };
  const status = { ...await cell.call("GET", "status"), etcd_move: moving };
  const page = await open(t, "");
  await page.route(/v1.status/, (route) => route.fulfill({ json: status }));
  await sees(page, "main", /switching back move from etcd 12 revisions lag equal at 4,000 compared with etcd/);
  moving.differs = true;
  await sees(page, "main", "different compared with etcd");
});
