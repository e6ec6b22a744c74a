// The field in which the contents of a file are written. It checks JSON, and formats it on request.

import { html } from "../vendor/preact.js";
import { indent, isJson } from "../lib/json.js";

/** @param {string} error */
export const invalidJson = (error) => html`<p class="state-text warn"><b>This is not valid JSON.</b> ${error}</p>`;

/** @param {string} draft @param {(draft: string) => void} setDraft @param {string | null} error Of its JSON. */
export function draftField(draft, setDraft, error) {
  const type = (/** @type {{ target: HTMLTextAreaElement }} */ { target }) => setDraft(target.value);
  return html`
    <textarea aria-label="Contents" rows="14" spellcheck=${false} value=${draft} onInput=${type} />
    <div class="json-state">
      ${error && invalidJson(error)}
      ${isJson(draft) && html`<button type="button" onClick=${() => setDraft(indent(draft))}>Format JSON</button>`}
    </div>`;
}
