// Paths of nodes, and the links that lead to views.

/** @param {string} path */
export const components = (path) => path.split("/").filter(Boolean);

/** @param {string} directory @param {string} name */
export const child = (directory, name) => `${directory === "/" ? "" : directory}/${name}`;

/** @param {string} path */
export const parent = (path) => path.slice(0, path.lastIndexOf("/")) || "/";

/** @param {string} path */
export const encode = (path) => path.split("/").map(encodeURIComponent).join("/");

/** @param {string} view @param {string | number} [subject] A path, or the name of a service or session. */
export const link = (view, subject = "") => `#/${encode(components(`${view}/${subject}`).join("/"))}`;

/** A key is not a path: each of its slashes counts. @param {string} prefix */
export const keyLink = (prefix, view = "keys") => `#/${view}/${encode(prefix)}`;

/** The reverse of `link` and `keyLink`. @param {string} hash */
export function parseLink(hash) {
  let text = hash.slice(1);
  try {
    text = decodeURIComponent(text);
  } catch {
    // A typed address may contain a literal percent sign.
  }
  const [view = "", ...rest] = components(text);
  return { view, subject: ["keys", "consul"].includes(view) ? text.replace(/^\/*\w+\/?/, "") : rest.join("/") };
}
