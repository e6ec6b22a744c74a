// The dialogs that create and delete nodes, and change counters.

/** @import { Stat } from "../types.js" */
/** @import { Action } from "../parts/dialog.js" */
import { html, useState } from "../vendor/preact.js";
import { Problem, ifUnchanged, read, write } from "../lib/api.js";
import { count, number } from "../lib/format.js";
import { expectsJson, jsonError } from "../lib/json.js";
import { child, link, parent } from "../lib/paths.js";
import { Form, openDialog } from "../parts/dialog.js";
import { draftField } from "./draft.js";

/** @param {string} label @param {string} initial */
const integerField = (label, initial) => html`<label>
  ${label} <input name="number" required pattern="-?[0-9]+" title="A whole number" defaultValue=${initial} />
</label>`;

/** @param {{ directory: string, kind: "file" | "directory" }} props */
function Creation({ directory, kind }) {
  const [name, setName] = useState("");
  const [draft, setDraft] = useState("");
  const path = child(directory, name.trim());
  const error = draft && expectsJson(path, "", draft) ? jsonError(draft) : null;

  /** @type {Action} */
  async function action() {
    if (kind === "directory") await write("PUT", "directories", path);
    else await write("PUT", "files", path, { body: draft, headers: { "If-None-Match": "*" } });
    location.hash = link("files", path);
  }
  const type = (/** @type {{ target: HTMLInputElement }} */ { target }) => setName(target.value);
  const verb = error ? "Create anyway" : "Create";
  return html`<${Form} title="New ${kind} in ${directory}" verb=${verb} danger=${error !== null} action=${action}>
    <label>Name <input required pattern=".*\\S.*" onInput=${type} autocapitalize="none" spellcheck=${false} /></label>
    ${kind === "file" && html`
      <p class="field-name" aria-hidden="true">Contents</p>
      ${draftField(draft, setDraft, error)}`}
  <//>`;
}

/** @param {string} directory @param {"file" | "directory"} kind */
export const create = (directory, kind) => openDialog(html`<${Creation} directory=${directory} kind=${kind} />`);

/** @param {string} path @param {Stat} stat */
export function remove(path, stat) {
  const { kind, instance, children } = stat;
  /** @type {Action} */
  async function action() {
    // Only files have a tag.
    const now = await read("nodes", path);
    if (now.instance !== instance || now.children > children) {
      throw new Problem({ detail: "nothing was deleted, because the node has changed in the meantime" });
    }
    const headers = kind === "file" ? ifUnchanged(stat) : undefined;
    await write("DELETE", "nodes", path, children > 0 ? { query: { recursive: "true" } } : { headers });
    location.hash = link("files", parent(path));
  }
  openDialog(html`<${Form} title="Delete ${path}?" verb="Delete" danger action=${action}>
    <p>This cannot be undone.</p>
    ${children > 0 && html`<label class="check">
      <input type="checkbox" required /> Also delete its ${count(children, "entry", "entries")}, and everything below
    </label>`}
  <//>`);
}

/** @param {string} path */
export function addToCounter(path) {
  // One key for the dialog, so that a second try after a lost answer does not count twice.
  const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
  /** @type {Action} */
  function action(field) {
    const by = field("number");
    return write("POST", "counters", path, { query: { by }, headers: { "Idempotency-Key": `${key}-${by}` } });
  }
  openDialog(html`<${Form} title="Add to ${path}" verb="Add" action=${action}>${integerField("Amount", "1")}<//>`);
}

/** @param {string} path @param {string} expect */
export function setCounter(path, expect) {
  /** @type {Action} */
  const action = (field) => write("PUT", "counters", path, { query: { value: field("number"), expect } });
  openDialog(html`<${Form} title="Set ${path}" verb="Set" action=${action}>
    ${integerField("New value", expect)}
    <p class="soft">The counter is only set if it is still ${number(expect)}.</p>
  <//>`);
}
