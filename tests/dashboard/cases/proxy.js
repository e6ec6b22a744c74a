// The dashboard behind a reverse proxy that serves it below a path.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { test } from "node:test";
import { answer, button, cell, open, sees } from "../support/browser.js";

test("below a path, the page loads, signs in, writes, and says when the proxy gets no answer", async (t) => {
  /** @type {string[]} */
  const strays = [];
  let isCutOff = false;
  const proxy = createServer((incoming, response) => {
    const { url = "", method, headers } = incoming;
    if (!url.startsWith("/bramah/")) strays.push(url);
    if (isCutOff) return void response.writeHead(502).end();
    const outgoing = request(cell.origin() + url.replace("/bramah", ""), { method, headers }, (reply) => {
      reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers));
    });
    incoming.pipe(outgoing.on("error", () => response.destroy()));
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  t.after(() => proxy.close().closeAllConnections());
  const { port } = /** @type {import("node:net").AddressInfo} */ (proxy.address());

  await cell.call("PUT", "files/proxied", { body: "text" });
  const token = await cell.run("token", "create", "alice", "--key-file", "cell.key");
  const page = await open(t, "bramah/#/files/proxied", { origin: `http://127.0.0.1:${port}` });
  await button(page, "Sign in").click();
  await page.getByLabel("Token").fill(token);
  await answer(page, "Sign in");
  await sees(page, ".account", "alice");
  assert.match(String(await page.getByRole("link", { name: "Download" }).getAttribute("href")), /bramah.v1.files/);
  await button(page, "Delete…").click();
  await answer(page, "Delete");
  await cell.call("GET", "nodes/proxied", { status: 404 });
  isCutOff = true;
  await sees(page, ".notices", "No replica answers through the proxy.");
  assert.deepEqual(strays, []);
});
