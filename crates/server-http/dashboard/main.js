// The frame of the dashboard: the header, the notices above every view, and the choice of the view.

/** @import { Status } from "./types.js" */
/** @import { Polled } from "./lib/poll.js" */
import { html, render, useEffect, useLayoutEffect, useState } from "./vendor/preact.js";
import { fallback, readStatus } from "./lib/api.js";
import { link, parseLink } from "./lib/paths.js";
import { usePoll } from "./lib/poll.js";
import { Account } from "./parts/account.js";
import { GoTo } from "./parts/go-to.js";
import { prose } from "./parts/text.js";
import { findings } from "./overview/findings.js";
import { OneReplica } from "./overview/replica.js";
import { Overview } from "./overview/view.js";
import { SILENCE, STATES, signInElsewhere } from "./overview/verdict.js";
import { Files } from "./files/view.js";
import { Consul } from "./keyspace/consul.js";
import { Keyspace } from "./keyspace/view.js";
import { Cells } from "./lists/cells.js";
import { Hosts } from "./lists/hosts.js";
import { Locks } from "./lists/locks.js";
import { Rights } from "./lists/rights.js";
import { Routes } from "./lists/routes.js";
import { Services } from "./lists/services.js";
import { Sessions } from "./lists/sessions.js";
import { Usage } from "./lists/usage.js";

const OVERVIEW = { name: "", title: "Overview", View: Overview };
const VIEWS = [
  OVERVIEW,
  { name: "files", title: "Files", View: Files },
  { name: "locks", title: "Locks", View: Locks },
  { name: "sessions", title: "Sessions", View: Sessions },
  { name: "services", title: "Services", View: Services },
  { name: "routes", title: "Routes", View: Routes },
  { name: "keys", title: "Keys", View: Keyspace },
  { name: "consul", title: "Consul", View: Consul },
  { name: "usage", title: "Usage", View: Usage },
  { name: "rights", title: "Rights", View: Rights },
  { name: "cells", title: "Cells", View: Cells },
];
/** These have no tab of their own. */
const REPLICA = { name: "replicas", title: "Replica", View: OneReplica };
const HOSTS = { name: "hosts", title: "Hosts", View: Hosts };

function useRoute() {
  const [hash, setHash] = useState(location.hash);
  useLayoutEffect(() => {
    addEventListener("hashchange", () => {
      setHash(location.hash);
      // As after loading a page, except for somebody who is moving through the tree.
      if (!document.activeElement?.closest(".tree")) document.querySelector("main")?.focus();
      scrollTo(0, 0);
    });
  }, []);
  const { view, subject } = parseLink(hash);
  return { current: [...VIEWS, REPLICA, HOSTS].find(({ name }) => name === view) ?? OVERVIEW, subject };
}

/** @param {Polled<Status>} cell @param {boolean} onOverview The overview reports problems itself. */
function notices({ data: status, problem }, onOverview) {
  if (problem?.elsewhere) {
    return !onOverview && html`<p class="dot warn">This replica does not answer. ${signInElsewhere(problem.elsewhere)}</p>`;
  }
  // Each view asks to sign in by itself.
  if (problem?.status === 401) return null;
  if (problem) return !onOverview && html`<p class="dot bad">${SILENCE.title} This page keeps trying.</p>`;
  if (!status) return null;
  const [worst] = findings(status.problems, status.replicas);
  return html`
    ${!onOverview && worst && status.health !== "ok" && html`<p class="dot ${STATES[status.health]}">
      ${prose(worst.title)} <a href=${link("")}>See the overview</a>
    </p>`}
    ${fallback() && html`<p class="dot warn">
      The replica that served this page does not answer, so updates come from replica ${status.served_by}.
      ${" "}To make changes, <a href="${fallback()}/${location.hash}">open its dashboard</a>.
    </p>`}`;
}

function App() {
  const { current, subject } = useRoute();
  const cell = usePoll("status", readStatus);
  const name = current === REPLICA ? `${current.title} ${subject}` : subject || current.title;
  const title = [name, cell.data?.cell, "Bramah"].filter(Boolean).join(" · ");
  useEffect(() => void (document.title = title), [title]);
  return html`
    <header>
      <a class="mark" href=${link("")}><img src="dashboard/icon.svg" alt="" />${cell.data?.cell ?? "Bramah"}</a>
      <nav aria-label="Views">
        ${VIEWS.map((view) => html`
          <a href=${link(view.name)} aria-current=${view === current && "page"}>${view.title}</a>`)}
      </nav>
      <${GoTo} />
      <${Account} away=${fallback() !== null} />
    </header>
    <div class="notices" role="status">${notices(cell, current === OVERVIEW)}</div>
    <main tabindex="-1"><${current.View} cell=${cell} subject=${subject} /></main>`;
}

render(html`<${App} />`, document.body.appendChild(document.createElement("div")));
