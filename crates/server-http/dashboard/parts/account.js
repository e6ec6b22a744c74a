// Who the user is, and signing in and out.

/** @import { Action } from "./dialog.js" */
import { html } from "../vendor/preact.js";
import { Problem, admitsAnonymous, read, write } from "../lib/api.js";
import { usePoll } from "../lib/poll.js";
import { Form, openDialog } from "./dialog.js";

function signIn() {
  /** @type {Action} */
  async function action(field) {
    const token = field("token").trim();
    if (!/^[!-~]+$/.test(token)) throw new Problem({ detail: "this is not a token; copy it again" });
    await write("POST", "sign-in", "", { headers: { Authorization: `Bearer ${token}` } });
  }
  openDialog(html`<${Form} title="Sign in" verb="Sign in" action=${action}>
    <label>Token <input name="token" type="password" required /></label>
    <p class="soft">Anyone with the cell's token key can create one with <code>bramah token create</code>.</p>
  <//>`);
}

function signOut() {
  openDialog(html`<${Form} title="Sign out?" verb="Sign out" action=${() => write("POST", "sign-out")}>
    <p>This browser will forget your token.</p>
  <//>`);
}

/** @param {{ away: boolean }} props Whether the replica that served the page is down. */
export function Account({ away }) {
  const { data: identity, problem } = usePoll("identity", () => read("identity"), 3000);
  const isRefused = problem?.status === 401;
  // Scripts cannot see the cookie. It is the cause of a refusal if the replica answers without it.
  const { data: expired } = usePoll(`refused ${isRefused}`, async () => isRefused && admitsAnonymous(), 3000);
  const hasToken = identity?.by === "token";
  return html`<div class="account">
    ${expired && html`<span class="state-text warn">Token no longer valid</span>`}
    ${identity?.principal && html`<span title="Signed in by ${identity.by}">${identity.principal}</span>`}
    ${(isRefused || (identity?.accepts_tokens && !hasToken)) && html`
      <button disabled=${away} onClick=${signIn}>${identity?.principal ? "Use a token" : "Sign in"}</button>`}
    ${(expired || hasToken) && html`<button disabled=${away} onClick=${signOut}>Sign out</button>`}
  </div>`;
}
