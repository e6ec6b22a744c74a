// Checks and indents JSON without changing its numbers, escapes or order, as parsing and printing it would.

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|[[\]{},:]|[^\s"[\]{},:]+/g;
/** The result would otherwise grow with the square of the depth. */
const DEEPEST_INDENT = 20;

/** Why a text is not JSON; `null` if it is. @param {string} text */
export function jsonError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/** Whether a text is an object or an array. A lone number or word is rarely meant as JSON. @param {string} text */
export const isJson = (text) => /^\s*[[{]/.test(text) && jsonError(text) === null;

/**
 * Whether a draft is meant to be JSON, by the name of its file, the earlier contents, or its beginning.
 * @param {string} path @param {string} original @param {string} draft
 */
export const expectsJson = (path, original, draft) => (
  /\.json$/i.test(path) || isJson(original) || /^\s*(\[\s*)?\{\s*"/.test(draft)
);

/** @param {string} text Valid JSON. */
export function indent(text) {
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, DEEPEST_INDENT))}`;
  const tokens = Array.from(text.matchAll(TOKENS), ([token]) => {
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (["{", "[", ","].includes(token)) return token + newLine();
    if (["}", "]"].includes(token)) return newLine() + token;
    if (token === ":") return ": ";
    return token.startsWith('"') ? token : token.replace(/\s+/, "");
  });
  return tokens.join("") + (text.endsWith("\n") ? "\n" : "");
}
