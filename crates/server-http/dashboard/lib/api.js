// Requests to the cell. While the replica that served the page is down, reads go to another one. Writes never do.

/** @import { Answers, Replica, Stat, Status } from "../types.js" */
/** @typedef {Record<string, string | number | undefined>} Query */
import { components, encode } from "./paths.js";

const STATUS_DEADLINE_MS = 3000;
const READ_DEADLINE_MS = 6000;
const WRITE_DEADLINE_MS = 30_000;
/** A browser opens six connections to a host. Reads that wait for a leader must leave some for the status. */
const MOST_READS = 4;

/** The path below which a reverse proxy serves the page, such as `/bramah`; empty at a replica. */
export const proxyPath = location.pathname.replace(/\/[^/]*$/, "");

const home = location.origin + proxyPath;
let source = home;
let runningReads = 0;
/** @type {((value?: never) => void)[]} */
const queuedReads = [];

/** A request that failed. Its status is 0 if there was no answer. */
export class Problem extends Error {
  /** @param {{ status?: number, detail: string, reason?: string, may_have_been_done?: boolean }} fields */
  constructor({ status = 0, detail, reason = "", may_have_been_done = false }) {
    super(detail);
    this.status = status;
    this.reason = reason;
    this.mayHaveBeenDone = may_have_been_done;
    this.isTemporary = status === 0 || status === 429 || status >= 500;
    /** Another replica that answers in place of the page's own, once the user has signed in there. @type {Replica | undefined} */
    this.elsewhere = undefined;
  }

  /** @param {unknown} error */
  static from(error) {
    return error instanceof Problem ? error : new Problem({ detail: String(error) });
  }
}

/** @param {string} route @param {string} path @param {Query} query */
function target(route, path, query) {
  // The browser would resolve these, and so send the request to another node or route.
  if (components(path).some((name) => name === "." || name === "..")) {
    throw new Problem({ status: 400, detail: "a name cannot be “.” or “..”" });
  }
  const given = Object.entries(query).flatMap(([key, value]) => (value ? `${key}=${encodeURIComponent(value)}` : []));
  return `/v1/${route}${encode(path)}${given.length ? "?" : ""}${given.join("&")}`;
}

/** @param {Uint8Array} body */
const parse = (body) => JSON.parse(new TextDecoder().decode(body));

/** @param {string} url @param {AbortSignal} signal @param {RequestInit} [options] */
async function send(url, signal, options = {}) {
  const unsure = { may_have_been_done: "method" in options };
  let response, body;
  try {
    response = await fetch(url, { ...options, credentials: "include", cache: "no-store", signal });
    body = new Uint8Array(await response.arrayBuffer());
  } catch {
    throw new Problem({ detail: "the replica does not answer", ...unsure });
  }
  const { ok, status, headers } = response;
  if (ok) return body;
  const isExplained = headers.get("Content-Type")?.includes("problem+json");
  throw new Problem(isExplained ? parse(body) : { status, detail: `the response has status ${status}`, ...unsure });
}

/** The time in the queue counts towards the deadline, which keeps the queue short. @param {string} resource */
async function get(resource) {
  const signal = AbortSignal.timeout(READ_DEADLINE_MS);
  if (runningReads < MOST_READS) runningReads += 1;
  else await new Promise((resolve) => queuedReads.push(resolve));
  try {
    return await send(source + resource, signal);
  } finally {
    const next = queuedReads.shift();
    if (next) next();
    else runningReads -= 1;
  }
}

/**
 * @template {keyof Answers} Route
 * @param {Route} route @param {string} [path] @param {Query} [query]
 * @returns {Promise<Answers[Route]>}
 */
export async function read(route, path = "", query = {}) {
  return parse(await get(target(route, path, query)).catch(async (error) => {
    // Of a directory that is spread over several cells, a replica can show only its own part.
    if (Problem.from(error).reason !== "wrong_cell" || !(await isSpread(path))) throw error;
    return get(target(route, `/ls/_part${path}`, query));
  }));
}

/** Whether the cell's map has a mount below this directory, or one of several cells at it. @param {string} path */
async function isSpread(path) {
  const map = new TextDecoder().decode(await readFile("/ls/_map"));
  const below = path.endsWith("/") ? path : `${path}/`;
  return [...map.matchAll(/^mount (active|closed) \S+ (\S+) (.*)$/gm)].some(([, state, cells = "", top = ""]) =>
    top === path ? state === "active" && cells.includes(",") : top.startsWith(below));
}

export async function admitsAnonymous() {
  const signal = AbortSignal.timeout(READ_DEADLINE_MS);
  return (await fetch(`${source}/v1/identity`, { credentials: "omit", cache: "no-store", signal })).ok;
}

/** @param {string} path */
export const fileUrl = (path) => source + target("files", path, {});

/** @param {string} path */
export const readFile = (path) => get(target("files", path, {}));

/**
 * @param {"PUT" | "POST" | "DELETE"} method @param {string} route @param {string} [path]
 * @param {RequestInit & { query?: Query, waitsMs?: number }} [options] `waitsMs`: how much longer than others it may take
 */
export async function write(method, route, path = "", { query = {}, waitsMs = 0, ...options } = {}) {
  const signal = AbortSignal.timeout(WRITE_DEADLINE_MS + waitsMs);
  await send(home + target(route, path, query), signal, { ...options, method });
}

/** The header that lets a write succeed only while the file is as in `stat`. @param {Stat} stat */
export const ifUnchanged = (stat) => ({ "If-Match": `"${stat.content_generation}-${stat.modified_revision}"` });

/** The origin of the replica that answers in place of the page's own, if any. */
export const fallback = () => (source === home ? null : source);

/** @param {Replica} replica */
export const originOf = ({ client_address }) => `${location.protocol}//${client_address}`;

/** Reads the status, and chooses the replica for all other reads. @param {Status} [known] The previous status. */
export async function readStatus(known) {
  /** @param {string} origin */
  async function ask(origin) {
    /** @type {Status} */
    const status = parse(await send(`${origin}/v1/status`, AbortSignal.timeout(STATUS_DEADLINE_MS)));
    // Seen through a tunnel, the address of a member may belong to another cell.
    if (origin !== home && status.cell_id !== known?.cell_id) throw new Problem({ detail: "another cell responded" });
    return { origin, status };
  }

  // Not awaited: a machine that is switched off would delay every update until the deadline.
  if (source !== home) ask(home).then(() => (source = home), () => {});
  try {
    return (await ask(source)).status;
  } catch (error) {
    // Members let only each other's pages read their answers, so a proxy has to fail over by itself.
    if (proxyPath) throw error;
    const members = known?.replicas ?? [];
    const first = await Promise.any(members.map(originOf).map(ask)).catch((/** @type {AggregateError} */ { errors }) => {
      // The cookie belongs to the page's own host, so a refusal is the only sign of life that the others give.
      const problem = Problem.from(error);
      const refusing = members.find((member, index) => errors[index].status === 401 && originOf(member) !== home);
      if (source !== home || problem.status !== 401) problem.elsewhere = refusing;
      return Promise.reject(problem);
    });
    source = first.origin;
    return first.status;
  }
}
