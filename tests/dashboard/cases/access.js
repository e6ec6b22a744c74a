// Signing in, permissions, and what other users and other sites cannot do through the browser.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { join } from "node:path";
import { test } from "node:test";
import { answer, button, cell, open, sees } from "../support/browser.js";
import { Cell } from "../support/cell.js";
import { eventually } from "../support/wait.js";

/** Creates a file that only alice may read. @param {Cell} cell */
async function createSecret(cell) {
  await cell.run("set", "--parents", "/acl/ops", "alice");
  await cell.run("set", "--parents", "/team/secret", "for alice");
  await cell.run("acl", "set", "/team/secret", "--read", "ops", "--write", "ops", "--force");
}

test("a user has no permission until signing in with a token, which scripts cannot read", async (t) => {
  await createSecret(cell);
  await cell.run("acl", "set", "/team", "--write", "ops");
  const token = await cell.run("token", "create", "alice", "--key-file", "cell.key");
  const page = await open(t, "#/files/team");
  await sees(page, "article", /but not change it.*secret file no access/);
  assert.equal(await page.locator("article button").count(), 0);
  await page.goto("/#/files/team/secret");
  await sees(page, "article", "You may not read this.");

  await button(page, "Sign in").click();
  await page.getByLabel("Token").fill("mistyped");
  await page.keyboard.press("Enter");
  await sees(page, "[role=alert]", /token/i);
  await page.getByLabel("Token").fill(` ${token} `);
  await answer(page, "Sign in");
  await sees(page, "article", "for alice Edit…");
  await sees(page, ".account", "alice");
  const cookies = await page.context().cookies();
  assert.deepEqual(cookies.map(({ httpOnly, sameSite }) => [httpOnly, sameSite]), [[true, "Strict"]]);
  assert.deepEqual(await page.evaluate(() => [document.cookie, localStorage.length + sessionStorage.length]), ["", 0]);

  await cell.run("token", "revoke", token);
  await sees(page, "article", "Sign in to see");
  await button(page, "Sign out").click();
  await answer(page, "Sign out");
  await sees(page, "article", "You may not read this.");
});

test("a replica that requires an identity asks a visitor to sign in, and reports no outage", async (t) => {
  const strict = new Cell();
  t.after(() => strict.stop());
  await strict.start();
  await strict.kill(1);
  strict.startReplica(1, "--require-identity");
  await eventually(() => strict.run("--addresses", strict.origin(), "ready"));
  const page = await open(t, "", { origin: strict.origin() });
  await sees(page, "h1", "Sign in to see this cell.");
  await sees(page, ".account", /^\s*Sign in\s*$/);
  await button(page, "Sign in").click();
  await page.getByLabel("Token").fill(await strict.run("token", "create", "alice", "--key-file", "cell.key"));
  await answer(page, "Sign in");
  await sees(page, ".problems", /disagree on require_identity/);
});

test("when the replica of the page dies, and the others want a token, it links to one of them", async (t) => {
  const strict = new Cell();
  t.after(() => strict.stop());
  await strict.start();
  for (const number of [2, 3]) {
    await strict.kill(number);
    strict.startReplica(number, "--require-identity");
    await eventually(() => strict.run("--addresses", strict.origin(number), "ready"));
  }
  const page = await open(t, "", { origin: strict.origin() });
  await page.locator(".counters").waitFor();
  await strict.kill(1);
  await sees(page, "h1", "This replica does not answer.");
  await page.getByRole("link", { name: "Sign in at replica 2" }).click();
  await sees(page, "h1", "Sign in to see this cell.");
});

test("an administrator sees all principals and a full quota, and a team member finds the team's data", async (t) => {
  const closed = new Cell();
  t.after(() => closed.stop());
  await closed.start();
  const tokenOf = (/** @type {string} */ name) => closed.run("token", "create", name, "--key-file", "cell.key");
  await writeFile(join(closed.folder, "admin.token"), await tokenOf("admin"));
  const admin = (/** @type {string} */ words) => closed.run("--token-file", "admin.token", ...words.split(" "));
  await eventually(async () => assert.equal(JSON.parse(await admin("--json acl init --admin admin --close")).warnings.length, 0));
  await admin("acl grant shop --no-token --directory /apps/shop --keys /shop/");
  await admin("set /apps/shop/colour blue");
  await admin("quota set /apps/shop --entries 1");

  const page = await open(t, "#/rights", { origin: closed.origin() });
  /** @param {string} name */
  async function signIn(name) {
    await button(page, "Sign in").click();
    await page.getByLabel("Token").fill(await tokenOf(name));
    await answer(page, "Sign in");
  }
  await signIn("admin");
  await sees(page, ".principals", /admin administrator.*shop \/shop\/\* in etcd's keys \/apps\/shop in the tree/);
  await page.goto("/#/usage");
  await sees(page, "main", /\/apps\/shop\/.*1 entry: full/);
  await page.goto("/#/");
  await sees(page, ".problems", "The quota of the directory /apps/shop is full");

  await button(page, "Sign out").click();
  await answer(page, "Sign out");
  await sees(page, ".problems", "1 quota is full or nearly so");
  await signIn("shop");
  await page.goto("/#/files");
  await sees(page, "article", "shop may not read /");
  await page.locator(".own-data").getByRole("link", { name: "/apps/shop" }).click();
  await sees(page, "article", "colour");
  await page.goto("/#/rights");
  await sees(page, "main", /The rights of shop.*\/shop\/\* etcd's keys read, write.*Your latest refusals/);
});

test("a certificate signs its user in", async (t) => {
  const secure = new Cell();
  t.after(() => secure.stop());
  await secure.start({ tls: true });
  await secure.run("cert", "user", "alice");
  await createSecret(secure);
  const [origin, file] = [secure.origin(), join(secure.folder, "alice.pem")];
  const clientCertificates = [{ origin, certPath: file, keyPath: file }];
  const page = await open(t, "#/files/team/secret", { origin, clientCertificates, ignoreHTTPSErrors: true });
  await sees(page, ".account", "alice");
  await sees(page, "pre", "for alice");
  await button(page, "Delete…").click();
  await answer(page, "Delete");
  await sees(page, "article", "This directory is empty.");
});

test("HTML in names and contents stays text", async (t) => {
  const name = "<img src=x onerror=window.ran=1>.html";
  const body = "<!doctype html><script>window.ran=1</script><img src=x>";
  const path = `/markup/${encodeURIComponent(name)}`;
  await cell.call("PUT", `files${path}`, { body, headers: { "Content-Type": "text/html" } });
  const page = await open(t, `#/files${path}`);
  await cell.lock(path, name);
  const isHarmless = () => !("ran" in window) && !document.querySelector("img[src=x]");
  await sees(page, "pre", body);
  for (const part of ["h1", ".tree", ".holders"]) await sees(page, part, name);
  assert(await page.evaluate(isHarmless));

  // Opened directly, the file is shown as text, or downloaded.
  await page.goto(`/v1/files${path}`).catch((error) => assert.match(error.message, /Download is starting|ERR_ABORTED/));
  assert(await page.evaluate(isHarmless));
});

test("a page of another origin cannot write", async (t) => {
  const url = `${cell.origin()}/v1/counters/foreign?by=1`;
  const site = createServer((_, response) => {
    response.setHeader("Content-Type", "text/html");
    response.end(`<form method=post action="${url}"><button>Send</button></form>`);
  });
  await once(site.listen(0, "127.0.0.1"), "listening");
  t.after(() => site.close());
  const { port } = /** @type {import("node:net").AddressInfo} */ (site.address());
  const page = await open(t, "", { origin: `http://127.0.0.1:${port}` });
  await page.evaluate((url) => fetch(url, { method: "POST", mode: "no-cors" }).then(() => {}, () => {}), url);
  const refusal = page.waitForResponse((response) => response.request().isNavigationRequest());
  await button(page, "Send").click();
  assert.equal((await refusal).status(), 403);
  await cell.call("GET", "nodes/foreign", { status: 404 });
});
