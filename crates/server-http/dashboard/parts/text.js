// Small pieces of text that all views use.

import { html } from "../vendor/preact.js";
import { sentence } from "../lib/format.js";

/** A message as a sentence, with what stands in backticks as code. @param {string} text */
export function prose(text) {
  return sentence(text).split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}

/** @param {string} value @param {string} label */
export const figure = (value, label) => html`<span class="figure"><b>${value}</b> <span>${label}</span></span>`;

/** The sentence with which a view begins. @param {unknown} title @param {unknown} detail @param {string} [state] */
export function headline(title, detail, state) {
  return html`<hgroup class=${state ? `verdict ${state}` : ""}><h1>${title}</h1><p>${detail}</p></hgroup>`;
}
