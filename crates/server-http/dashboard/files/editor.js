// Editing a file: write, review the change, save. A change that somebody made meanwhile needs another review.

/** @import { Action } from "../parts/dialog.js" */
import { html, useState } from "../vendor/preact.js";
import { Problem, ifUnchanged, read, readFile, write } from "../lib/api.js";
import { expectsJson, jsonError } from "../lib/json.js";
import { Form } from "../parts/dialog.js";
import { applyEdit, decode, editable } from "./contents.js";
import { draftField, invalidJson } from "./draft.js";

const CONTEXT_LINES = 3;

/** @param {ReturnType<typeof applyEdit>} edit */
function difference({ before, removed, added, after }) {
  if (!removed && !added) return html`<p>The contents are unchanged.</p>`;
  return html`<pre tabindex="0">
    ${before.slice(-CONTEXT_LINES)}
    ${removed && html`<del>${removed}</del>`}
    ${added && html`<ins>${added}</ins>`}
    ${after.slice(0, CONTEXT_LINES)}
  </pre>`;
}

/** @param {{ path: string, text: string }} props */
export function Editor({ path, text }) {
  const [base, setBase] = useState({ text, conflict: false });
  const [draft, setDraft] = useState(editable(text));
  const [reviewing, setReviewing] = useState(false);
  const error = expectsJson(path, editable(text), draft) ? jsonError(draft) : null;

  if (!reviewing) {
    /** @type {Action} */
    const review = async () => {
      setReviewing(true);
      return "stay";
    };
    return html`<${Form} title="Edit ${path}" verb="Review…" action=${review}>
      ${draftField(draft, setDraft, error)}
    <//>`;
  }

  const edit = applyEdit(base.text, draft);

  /** @type {Action} */
  async function save() {
    // Comparing the contents covers the time until this read, and If-Match the time from there to the write.
    const headers = ifUnchanged(await read("nodes", path));
    const current = decode(await readFile(path));
    if (current === base.text) return write("PUT", "files", path, { body: edit.text, headers });
    if (current === edit.text) return;
    if (current === null) throw new Problem({ detail: "not saved: the file no longer contains text" });
    setBase({ text: current, conflict: true });
    return "stay";
  }

  const verb = base.conflict ? "Overwrite" : error ? "Save anyway" : "Save";
  const danger = base.conflict || error !== null;
  return html`<${Form} title="Save this change to ${path}?" verb=${verb} danger=${danger} action=${save}>
    ${base.conflict && html`<p class="state-text warn" role="alert">
      Not saved: the file changed while you were editing. This is how your text differs from the new contents.
    </p>`}
    ${error && invalidJson(error)}
    ${difference(edit)}
    <div><button type="button" onClick=${() => setReviewing(false)}>Continue editing</button></div>
  <//>`;
}
