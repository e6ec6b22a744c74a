// A cell of three `bramah server` processes on loopback.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import { DEADLINE_MS, eventually } from "./wait.js";

const PROGRAM = resolve(process.env.BRAMAH_PROGRAM ?? assert.fail("set BRAMAH_PROGRAM to the path of bramah"));
export const REPLICAS = [1, 2, 3];

/** @param {number} port */
async function listen(port) {
  const server = createServer().listen(port, "127.0.0.1");
  await once(server, "listening");
  return server;
}

/**
 * The first of nine free ports, below those of the tests in Rust and of outgoing connections. This process keeps the
 * tenth open, so that no other run takes the nine while a replica is down.
 */
const freePorts = () => eventually(async () => {
  const first = 11000 + 10 * randomInt(100);
  (await listen(first + 9)).unref();
  for (let port = first; port < first + 9; port += 1) await once((await listen(port)).close(), "close");
  return first;
});

export class Cell {
  folder = mkdtempSync(join(tmpdir(), "bramah-dashboard-"));
  /** @type {Map<number, import("node:child_process").ChildProcess>} */
  #processes = new Map();
  #firstPort = 0;
  #tls = false;

  async start({ tls = false } = {}) {
    this.#tls = tls;
    await this.run("token", "key", "cell.key");
    if (tls) {
      await this.run("cert", "authority");
      await this.run("cert", "member", "--cell", "west", "127.0.0.1");
    }
    this.#firstPort = await freePorts();
    for (const replica of REPLICAS) this.startReplica(replica, "--bootstrap");
    for (const replica of REPLICAS) await eventually(() => this.run("--addresses", this.origin(replica), "ls", "/"));
  }

  async stop() {
    await Promise.all(REPLICAS.map((replica) => this.kill(replica)));
    rmSync(this.folder, { recursive: true, force: true });
  }

  #clients = (/** @type {number} */ replica) => `127.0.0.1:${this.#firstPort + replica - 1}`;
  #peers = (/** @type {number} */ replica) => this.#clients(replica + REPLICAS.length);
  consul = (replica = 1) => this.#clients(replica + 2 * REPLICAS.length);
  origin = (replica = 1) => `${this.#tls ? "https" : "http"}://${this.#clients(replica)}`;

  /** @param {number} replica @param {string[]} flags */
  startReplica(replica, ...flags) {
    const settings = {
      cell: "west",
      replica,
      data: `data-${replica}`,
      members: REPLICAS.map((member) => `${member}=${this.#peers(member)}/${this.#clients(member)}`),
      "clients-listen": this.#clients(replica),
      "peers-listen": this.#peers(replica),
      "consul-listen": this.consul(replica),
      "token-key-file": "cell.key",
      "log-segment-bytes": "4MiB",
      "log-level": "error,openraft=off",
      // A busy machine should not cause elections.
      heartbeat: "200ms",
      "election-min": "1500ms",
      "election-max": "2s",
      "slow-disk": "0s",
      ...(this.#tls && { "tls-cert": "127.0.0.1.pem", "tls-ca": "ca.pem" }),
    };
    const all = ["server", ...flags, ...Object.entries(settings).map(([name, value]) => `--${name}=${value}`)];
    this.#processes.set(replica, spawn(PROGRAM, all, { cwd: this.folder, env: {}, stdio: ["ignore", "ignore", 2] }));
  }

  /** @param {number} replica */
  async kill(replica) {
    const child = this.#processes.get(replica);
    if (child?.kill("SIGKILL")) await once(child, "exit");
  }

  /** Runs a command of `bramah`, and returns its output. @param {string[]} command */
  async run(...command) {
    const env = this.#firstPort
      ? { BRAMAH_ADDRESSES: this.origin(), ...(this.#tls && { BRAMAH_CA_FILE: "ca.pem" }) }
      : {};
    const { stdout } = await promisify(execFile)(PROGRAM, command, { cwd: this.folder, env, timeout: DEADLINE_MS });
    return stdout.trim();
  }

  /**
   * Calls the HTTP API, again and again while the cell is unavailable.
   * @param {string} method @param {string} route
   * @param {{ body?: BodyInit, json?: unknown, headers?: Record<string, string>,
   *   replica?: number, status?: number }} [options]
   */
  async call(method, route, { json, body = JSON.stringify(json), headers = {}, replica, status } = {}) {
    if (json) headers["Content-Type"] = "application/json";
    if (method === "POST" && route.startsWith("counters")) headers["Idempotency-Key"] = randomUUID();
    const response = await eventually(async () => {
      const signal = AbortSignal.timeout(DEADLINE_MS);
      const response = await fetch(`${this.origin(replica)}/v1/${route}`, { method, body, headers, signal });
      assert(![429, 503, 504].includes(response.status));
      return response;
    });
    const text = Buffer.from(await response.arrayBuffer()).toString();
    assert(status ? response.status === status : response.ok, `${method} ${route}: ${response.status} ${text}`);
    return response.headers.get("Content-Type")?.includes("json") ? JSON.parse(text) : text;
  }

  /** Opens a session that takes a lock, or waits for it. @param {string} path @param {string} client */
  async lock(path, client, { waits = false } = {}) {
    const { session } = await this.call("POST", `sessions?client=${encodeURIComponent(client)}&lease_ms=60000`);
    const headers = { "Bramah-Session": session };
    await this.call("POST", `locks${path}?keep_place=true`, { headers, status: waits ? 409 : undefined });
    return {
      release: () => this.call("DELETE", `locks${path}`, { headers }),
      close: () => this.call("DELETE", "session", { headers }),
      expectEnded: () => this.call("POST", "session/keep-alive", { headers, status: 410 }),
    };
  }
}
