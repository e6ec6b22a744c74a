// The text of a file or a key. JSON on one line is indented for reading.

import { html, useState } from "../vendor/preact.js";
import { indent, isJson } from "../lib/json.js";

/** @param {{ text: string }} props */
export function Text({ text }) {
  const [asStored, setAsStored] = useState(false);
  const indented = !text.trim().includes("\n") && isJson(text) ? indent(text) : text;
  const toggle = (/** @type {{ target: HTMLInputElement }} */ { target }) => setAsStored(!target.checked);
  return html`<pre tabindex="0">${asStored ? text : indented}</pre>
    ${indented !== text && html`<label class="note switch">
      <input type="checkbox" checked=${!asStored} onChange=${toggle} /> Show JSON indented
    </label>`}`;
}
