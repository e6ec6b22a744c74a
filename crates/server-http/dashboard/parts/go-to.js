// The field that leads to a path, a session or a service. The key "/" moves the focus to it.

import { html, useLayoutEffect, useRef } from "../vendor/preact.js";
import { read } from "../lib/api.js";
import { link } from "../lib/paths.js";

const LABEL = "Go to a path, session or service";

/** @param {string} text */
async function viewOf(text) {
  if (text.includes("/")) return "files";
  if (/^\d+$/.test(text)) return "sessions";
  return read("nodes", `/services/${text}`).then(() => "services", () => "files");
}

export function GoTo() {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));

  useLayoutEffect(() => {
    addEventListener("keydown", (event) => {
      if (event.key !== "/" || event.metaKey || document.activeElement?.closest("input, dialog")) return;
      event.preventDefault();
      input.current?.focus();
    });
  }, []);

  /** @param {SubmitEvent & { target: HTMLFormElement }} event */
  async function go(event) {
    event.preventDefault();
    const text = input.current?.value.trim();
    event.target.reset();
    if (text) location.hash = link(await viewOf(text), text);
  }

  return html`<form role="search" onSubmit=${go}>
    <input ref=${input} aria-label=${LABEL} placeholder=${LABEL} autocapitalize="none" spellcheck=${false} />
    <kbd aria-hidden="true">/</kbd>
  </form>`;
}
