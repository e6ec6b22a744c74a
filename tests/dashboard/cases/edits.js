// Changes are made after a confirmation, and never overwrite what the user has not seen.

import assert from "node:assert/strict";
import { test } from "node:test";
import { answer, button, cell, open, sees } from "../support/browser.js";

/** @param {import("playwright-core").Page} page @param {string} text */
async function draft(page, text) {
  await button(page, "Edit…").click();
  await page.getByLabel("Contents").fill(text);
  await button(page, "Review…").click();
}

test("an edit is saved after its review, with the file's line endings and byte order mark", async (t) => {
  const body = "\uFEFFa = 1\r\nb = 2\r\n";
  await cell.call("PUT", "files/edits/limits", { body });
  const page = await open(t, "#/files/edits/limits");
  await draft(page, "a = 1\nb = 3\n");
  await sees(page, "del, ins", /^b = 2 b = 3 ?$/);
  assert.equal(await cell.call("GET", "files/edits/limits"), body);
  await answer(page, "Save");
  assert.equal(await cell.call("GET", "files/edits/limits"), "\uFEFFa = 1\r\nb = 3\r\n");
});

test("an edit of a file that was replaced or changed meanwhile needs another review", async (t) => {
  await cell.call("PUT", "files/edits/shared", { body: "old" });
  const page = await open(t, "#/files/edits/shared");
  await draft(page, "mine");
  await cell.call("DELETE", "nodes/edits/shared");
  await cell.call("PUT", "files/edits/shared", { body: "replaced" });
  await button(page, "Save").click();
  await sees(page, "dialog", /Not saved.*replaced mine/);
  await cell.call("PUT", "files/edits/shared", { body: "changed" });
  await button(page, "Overwrite").click();
  await sees(page, "dialog", /Not saved.*changed mine/);

  // This change arrives between the page's last read and its write.
  let isFirst = true;
  await page.route(/v1.files/, async (route) => {
    if (isFirst && route.request().method() === "PUT") {
      isFirst = false;
      await cell.call("PUT", "files/edits/shared", { body: "late" });
    }
    await route.continue();
  });
  await button(page, "Overwrite").click();
  await sees(page, "dialog", "generation");
  await button(page, "Overwrite").click();
  await sees(page, "dialog", /Not saved.*late mine/);
  await answer(page, "Overwrite");
  assert.equal(await cell.call("GET", "files/edits/shared"), "mine");
});

test("JSON is checked and formatted before it is saved", async (t) => {
  await cell.call("PUT", "files/edits/json", { body: '{"id":1}' });
  const page = await open(t, "#/files/edits/json");
  await sees(page, "pre", '{ "id": 1 }');
  await draft(page, '{"id":9007199254740993,}');
  await sees(page, "dialog", /not valid JSON.*Save anyway/);
  await button(page, "Continue editing").click();
  await page.getByLabel("Contents").fill('{"id":9007199254740993}');
  await button(page, "Format JSON").click();
  await button(page, "Review…").click();
  await answer(page, "Save");
  assert.equal(await cell.call("GET", "files/edits/json"), '{\n  "id": 9007199254740993\n}');
});

test("a directory and a file are created and deleted", async (t) => {
  const page = await open(t, "#/files");
  await button(page, "New directory…").click();
  await page.getByLabel("Name").fill("made");
  await answer(page, "Create");
  await sees(page, "h1", "/made");
  await button(page, "New file…").click();
  await page.getByLabel("Name").fill("../note");
  await page.getByLabel("Contents").fill("one\ntwo");
  await button(page, "Create").click();
  await sees(page, "dialog", "A name cannot be");
  await page.getByLabel("Name").fill("note");
  await answer(page, "Create");
  await sees(page, "pre", "one two");
  await button(page, "Delete…").click();
  await answer(page, "Cancel");
  assert.equal(await cell.call("GET", "files/made/note"), "one\ntwo");
  await page.goBack();
  await sees(page, "table", "note");
  await button(page, "Delete…").click();
  await page.getByLabel("Also delete its 1 entry").check();
  await answer(page, "Delete");
  await cell.call("GET", "nodes/made", { status: 404 });
});

test("an addition whose answer was lost counts once, and the counter can be set", async (t) => {
  await cell.call("POST", "counters/edits/count?by=10");
  const page = await open(t, "#/files/edits/count");
  await page.route(/by=5/, (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await button(page, "Add…").click();
  await page.getByLabel("Amount").fill("5");
  await button(page, "Add").click();
  await sees(page, "dialog", "may still have been applied");
  await answer(page, "Add");
  assert.equal((await cell.call("GET", "counters/edits/count")).value, 15);
  await sees(page, ".counter-value", /^15$/);
  await button(page, "Set…").click();
  await page.getByLabel("New value").fill("0");
  await answer(page, "Set");
  await sees(page, ".counter-value", /^0$/);
});
