// The cell and the browser that all tests share. Each test has its own page, cookies and names of nodes.

/** @import { Browser, BrowserContextOptions, Locator, Page } from "playwright-core" */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { after, before } from "node:test";
import { chromium } from "playwright-core";
import { Cell } from "./cell.js";
import { DEADLINE_MS, eventually } from "./wait.js";

const FLAGS = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];

export const cell = new Cell();
/** @type {Browser | undefined} */
let browser;

before(async () => {
  const executablePath = process.env.PATH?.split(delimiter).map((folder) => join(folder, "chromium")).find(existsSync);
  assert(executablePath, "chromium is not on the PATH");
  browser = await chromium.launch({ executablePath, args: FLAGS });
  await cell.start();
});

after(() => Promise.all([browser?.close(), cell.stop()]));

/**
 * Opens a page. The test fails if a script throws, or violates the content security policy.
 * @param {import("node:test").TestContext} test @param {string} hash
 * @param {BrowserContextOptions & { origin?: string }} [options]
 */
export async function open(test, hash, { origin = cell.origin(), ...options } = {}) {
  assert(browser);
  const context = await browser.newContext({ baseURL: origin, ...options });
  context.setDefaultTimeout(DEADLINE_MS);
  const page = await context.newPage();
  /** @type {string[]} */
  const errors = [];
  page.on("pageerror", (error) => errors.push(String(error.stack)));
  page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && errors.push(message.text()));
  test.after(async () => {
    await context.close();
    assert.deepEqual(errors, []);
  });
  await page.goto(`/${hash}`);
  return page;
}

/** Waits until part of the page shows a text. @param {Page} page @param {string} part @param {string | RegExp} text */
export const sees = (page, part, text) => eventually(async () => {
  const shown = (await page.locator(part).allInnerTexts()).join(" ").replace(/\s+/g, " ");
  assert(typeof text === "string" ? shown.includes(text) : text.test(shown), `${part} shows "${shown}", not ${text}`);
});

/** @param {Page | Locator} within @param {string} name */
export const button = (within, name) => within.getByRole("button", { name, exact: true });

/** Presses a button of the dialog, and waits until the dialog has closed. @param {Page} page @param {string} name */
export async function answer(page, name) {
  await button(page.locator("dialog"), name).click();
  await eventually(async () => assert.deepEqual(await page.locator("dialog").allInnerTexts(), []));
}
