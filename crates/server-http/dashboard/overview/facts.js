// What changes slowly, and is easily forgotten: versions, backups, certificates, the size of the keyspace, and a move from etcd.

/** @import { Status } from "../types.js" */
import { html } from "../vendor/preact.js";
import { bytes, count, date, duration, number, series } from "../lib/format.js";
import { link } from "../lib/paths.js";
import { figure } from "../parts/text.js";

/** @param {number | null | undefined} expires In seconds since 1970. @param {number} nowMs */
export function certificate(expires, nowMs) {
  if (!expires) return figure("no TLS", "certificates");
  const leftMs = expires * 1000 - nowMs;
  return html`<span title=${date(expires * 1000)} class=${leftMs > 0 ? "" : "state-text bad"}>${leftMs > 0
    ? figure(`in ${duration(leftMs)}`, "a certificate expires")
    : figure(`${duration(-leftMs)} ago`, "a certificate expired")}</span>`;
}

/** @param {Status} status */
function backup({ backups }) {
  if (!backups) return figure("not scheduled", "backups");
  return [
    figure(backups.age_ms === null ? "none yet" : `${duration(backups.age_ms)} ago`, "newest backup"),
    backups.archive_lag_ms !== null && figure(`${duration(backups.archive_lag_ms)} behind`, "log archive"),
  ];
}

/** @param {Status} status */
function keys({ keyspace }) {
  const size = keyspace ? `keyspace, ${bytes(keyspace.bytes)} of ${bytes(keyspace.quota_bytes)}` : "keyspace";
  return html`<a href=${link("keys")}>${figure(keyspace?.keys ? count(keyspace.keys, "key") : "no keys", size)}</a>`;
}

/** @param {Status} status */
function move({ etcd_move: moving }) {
  if (!moving) return null;
  const equal = moving.compared_revision ? `equal at ${number(moving.compared_revision)}` : "not yet";
  return html`<div class="facts cell-facts">
    ${figure(moving.state.replace("_", " "), "move from etcd")}
    ${figure(count(moving.lag, "revision"), "lag")}
    <span class=${moving.differs ? "state-text bad" : ""}>${figure(moving.differs ? "different" : equal, "compared with etcd")}</span>
  </div>`;
}

/** @param {Status} status */
export function cellFacts(status) {
  const all = status.replicas.flatMap(({ figures }) => figures ?? []);
  const programs = new Set(all.map(({ version }) => version));
  const version = Math.max(0, ...all.map(({ cell_version }) => cell_version ?? 0));
  // A replica that does not answer may support less.
  const supported = Math.min(...status.replicas.map(({ figures }) => figures?.newest_version ?? 0));
  const [expires] = all.flatMap((figures) => figures.certificate_expires ?? []).sort((one, other) => one - other);
  return html`<div class="facts cell-facts">
    ${figure(series([...programs].sort()), programs.size > 1 ? "binary versions differ" : "binary version")}
    ${version > 0 && figure(supported > version ? `${version} of ${supported}` : `${version}`, "cell version")}
    ${backup(status)}
    ${certificate(expires, status.time_ms)}
    ${keys(status)}
  </div>${move(status)}`;
}
