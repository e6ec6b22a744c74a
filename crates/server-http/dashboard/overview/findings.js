// The problems and warnings of the status, each with a title that is short enough for a headline.

/** @import { Problem, Replica } from "../types.js" */
/** @typedef {{ title: string, texts: string[], replicas: number[] }} Finding */
import { readable, series } from "../lib/format.js";

const LONGEST_TITLE = 70;

/** What a replica with a warning has, by the topic of the warning. @type {Record<string, string>} */
const TOPICS = {
  certificate: "a problem with certificates",
  token_key: "a problem with token keys",
  backup: "a problem with backups",
  mirror: "a problem with a mirror or another cell",
  locks: "locks that are withheld",
  audit_log: "a problem with the audit log",
  other_cell: "found another cell with this name",
  memory: "is running out of memory",
  quota: "is running out of quota",
  history: "too little room for history",
  panic: "had an internal error",
};

/** Warnings that are no problems, because many cells have them on purpose. The graver one comes first. */
const EXPOSURES = [
  {
    about: "anonymous",
    title: "is open to anonymous callers",
    text: "they may change data. `bramah acl audit` shows which, and `bramah acl init --close` closes it",
  },
  {
    about: "plain_text",
    title: "accepts plain text",
    text: "others on the network can read and change the traffic. Set up TLS, without `tls.accept_plain_text`",
  },
];

/** @param {Replica} replica */
export const warningsOf = (replica) => replica.figures?.warnings ?? [];

/** Replicas that report the same make one finding. @param {Problem[]} problems @param {Replica[]} members */
export function findings(problems, members) {
  /** @type {Map<string, Finding>} */
  const found = new Map();
  for (const { replica, what, detail, advice } of problems) {
    const own = `replica ${replica}: `;
    const report = what.startsWith(own) ? what.slice(own.length) : "";
    const key = report || what;
    const replicas = [...(found.get(key)?.replicas ?? []), ...(replica === null ? [] : [replica])];
    let [title, rest] = [what, ""];
    if (report) {
      const warning = members.flatMap(warningsOf).find(({ text }) => text === report);
      const who = replicas.length > 1 ? `replicas ${series(replicas)} have` : `replica ${replica} has`;
      [title, rest] = [`${who} ${TOPICS[warning?.about ?? ""] ?? "a problem"}`, report];
    } else if (what.length > LONGEST_TITLE && what.includes(": ")) {
      [title, rest] = [what.slice(0, what.indexOf(": ")), what.slice(what.indexOf(": ") + 2)];
    }
    found.set(key, { title: readable(title), texts: [rest, detail, advice].filter(Boolean).map(readable), replicas });
  }
  return [...found.values()];
}

/** How the cell is unprotected. Each title continues "The cell". @param {Replica[]} members @returns {Finding[]} */
export function exposures(members) {
  return EXPOSURES.flatMap(({ about, title, text }) => {
    const exposed = members.filter((member) => warningsOf(member).some((warning) => warning.about === about));
    return exposed.length > 0 ? { title, texts: [text], replicas: exposed.map(({ replica }) => replica) } : [];
  });
}
