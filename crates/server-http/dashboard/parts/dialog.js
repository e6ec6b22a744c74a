// The dialog in which every change is confirmed.

import { html, render, useState } from "../vendor/preact.js";
import { Problem } from "../lib/api.js";
import { refresh } from "../lib/poll.js";
import { prose } from "./text.js";

/**
 * Opens a dialog outside the views, so that no update or fail-over can discard what was typed.
 * @param {import("preact").VNode} form
 */
export function openDialog(form) {
  const dialog = document.body.appendChild(document.createElement("dialog"));
  dialog.setAttribute("aria-labelledby", "dialog-title");
  dialog.addEventListener("close", () => {
    render(null, dialog);
    dialog.remove();
  });
  // One press of Escape must not discard a draft.
  let hasDraft = false;
  dialog.addEventListener("input", ({ target }) => (hasDraft ||= target instanceof HTMLTextAreaElement));
  dialog.addEventListener("cancel", (event) => hasDraft && event.preventDefault());
  render(form, dialog);
  dialog.showModal();
}

/**
 * Gets the value of each field by its name. The dialog closes unless this fails or returns "stay".
 * @typedef {(field: (name: string) => string) => Promise<void | "stay">} Action
 */

/** @param {{ title: string, verb: string, action: Action, danger?: boolean, children: unknown }} props */
export function Form({ title, verb, action, danger, children }) {
  const [{ busy, problem }, setState] = useState(/** @type {{ busy?: boolean, problem?: Problem }} */ ({}));

  /** @param {{ target: HTMLElement }} event */
  const close = ({ target }) => target.closest("dialog")?.close();

  /** @param {SubmitEvent & { target: HTMLFormElement }} event */
  async function submit(event) {
    event.preventDefault();
    if (busy) return;
    setState({ busy: true });
    const fields = new FormData(event.target);
    try {
      if ((await action((name) => String(fields.get(name)))) === "stay") setState({});
      else close(event);
    } catch (error) {
      setState({ problem: Problem.from(error) });
    }
    refresh();
  }

  /** The second click of a double click must not confirm the next step. @param {MouseEvent} event */
  function ignoreRepeat(event) {
    if (event.detail > 1) event.preventDefault();
  }

  return html`<form onSubmit=${submit} autocomplete="off">
    <h2 id="dialog-title">${title}</h2>
    <div class="stack">${children}</div>
    ${problem && html`<p class="state-text bad" role="alert">
      ${prose(problem.message)} ${problem.mayHaveBeenDone && "The change may still have been applied."}
    </p>`}
    <div class="actions">
      <button type="button" onClick=${close}>${busy ? "Close" : "Cancel"}</button>
      <button class="primary ${danger ? "danger" : ""}" aria-disabled=${Boolean(busy)} onClick=${ignoreRepeat}>
        ${verb}
      </button>
    </div>
  </form>`;
}
