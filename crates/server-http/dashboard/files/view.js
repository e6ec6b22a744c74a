// One node beside the tree: its facts, its lock, its contents, and what the user may do with it.

/** @import { Answers, Lock, Stat } from "../types.js" */
/** @typedef {{ stat: Answers["nodes"], lock?: Lock, value?: string, file?: Contents }} Details */
/** @typedef {{ raw: Uint8Array, text: string | null }} Contents */
import { html } from "../vendor/preact.js";
import { fallback, fileUrl, read, readFile } from "../lib/api.js";
import { bytes, number } from "../lib/format.js";
import { components, link } from "../lib/paths.js";
import { usePoll } from "../lib/poll.js";
import { Text } from "../parts/contents.js";
import { openDialog } from "../parts/dialog.js";
import { live } from "../parts/live.js";
import { lockQueue } from "../parts/lock.js";
import { OwnData } from "../parts/own-data.js";
import { figure } from "../parts/text.js";
import { addToCounter, create, remove, setCounter } from "./changes.js";
import { decode, hex } from "./contents.js";
import { Directory } from "./directory.js";
import { Editor } from "./editor.js";
import { tree } from "./tree.js";

const SHOWN_BINARY_BYTES = 1024;

/** @param {string} path @param {Details} [previous] @returns {Promise<Details>} */
async function load(path, previous) {
  const [stat, { locks }] = await Promise.all([read("nodes", path), read("locks", path, { limit: 1 })]);
  const node = { stat, lock: locks.find((lock) => lock.path === path) };
  if (stat.kind === "directory") return node;
  if (stat.kind === "counter") return { ...node, value: (await read("counters", path)).value_text };
  if (previous?.stat.instance === stat.instance && previous.stat.content_generation === stat.content_generation) {
    return { ...node, file: previous.file };
  }
  const raw = await readFile(path);
  return { ...node, file: { raw, text: decode(raw) } };
}

/** @param {string} path */
function heading(path) {
  const names = components(path);
  const above = names.map((_, depth) => html`
    <a href=${link("files", names.slice(0, depth).join("/"))}>${names[depth - 1]}/</a>`);
  return html`<h1 class="path">${above}${names.at(-1) ?? "/"}</h1>`;
}

/** @param {Stat} stat */
function facts({ kind, children, length, content_generation, ephemeral, acl }) {
  return html`<div class="facts">
    ${kind === "directory" && figure(number(children), children === 1 ? "entry" : "entries")}
    ${kind === "file" && [figure(bytes(length), "size"), figure(number(content_generation), "generation")]}
    ${figure(acl.read || "everybody", "may read")}
    ${figure(acl.write || "everybody", "may write")}
    ${figure(acl.change_acl || "everybody", "may change the ACL")}
    ${ephemeral && figure("ephemeral", "deleted when no session has it open")}
  </div>`;
}

/** @param {Contents} file */
function contents({ raw, text }) {
  const shown = raw.subarray(0, SHOWN_BINARY_BYTES);
  const cut = shown.length < raw.length ? ` (the first ${bytes(shown.length)})` : "";
  return html`<section>
    <h2>${text === null ? `Binary contents${cut}` : "Contents"}</h2>
    ${text === ""
      ? html`<p class="empty">This file is empty.</p>`
      : html`<${Text} text=${text ?? hex(shown)} />`}
  </section>`;
}

/** @param {string} path @param {Details} node */
function actions(path, { stat, value, file }) {
  /** @param {string} label @param {() => void} open @param {string} [style] */
  const button = (label, open, style) => stat.may_write && html`
    <button key=${label} class=${style} disabled=${fallback() !== null} onClick=${open}>${label}</button>`;
  const edit = () => openDialog(html`<${Editor} path=${path} text=${file?.text} />`);
  return html`<div class="actions">
    ${stat.kind === "directory" && [
      button("New file…", () => create(path, "file")),
      button("New directory…", () => create(path, "directory")),
    ]}
    ${value && [button("Add…", () => addToCounter(path)), button("Set…", () => setCounter(path, value))]}
    ${file?.text != null && button("Edit…", edit)}
    ${file && html`<a class="button" href=${fileUrl(path)} download=${components(path).at(-1)}>Download</a>`}
    ${path !== "/" && button("Delete…", () => remove(path, stat), "danger")}
    ${!stat.may_write && html`<p class="soft">You may read this ${stat.kind}, but not change it.</p>`}
  </div>`;
}

/** @param {{ subject: string }} props */
export function Files({ subject }) {
  const path = `/${subject}`;
  const polled = usePoll(path, (/** @type {Details | undefined} */ previous) => load(path, previous), 700);
  return html`<div class="browse">
    ${tree(path)}
    <article key=${path}>
      ${heading(path)}
      ${live(polled, (node) => html`
        ${facts(node.stat)}
        ${node.lock && lockQueue(node.lock)}
        ${node.file && contents(node.file)}
        ${node.value && html`<section><h2>Value</h2><p class="counter-value">${number(node.value)}</p></section>`}
        ${actions(path, node)}
        ${node.stat.kind === "directory" && html`<${Directory} path=${path} size=${node.stat.children} />`}`)}
      ${polled.problem?.status === 403 && html`<${OwnData} />`}
    </article>
  </div>`;
}
