// The bytes of a file as text, and what an edit changes in them.

/** `null` for anything but text in UTF-8. A byte order mark is kept. @param {Uint8Array} bytes */
export function decode(bytes) {
  if (bytes.some((byte) => byte < 9)) return null;
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

/** @param {Uint8Array} bytes */
export const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

/** A text as the editor shows it. Browsers turn every line ending into LF. @param {string} text */
export const editable = (text) => text.replace(/^\uFEFF/, "").replace(/\r\n?/g, "\n");

/** The lines of a text, with their endings. @param {string} text */
const lines = (text) => [...(text.match(/[^\r\n]*(?:\r\n?|\n)|[^\r\n]+/g) ?? [])];

/**
 * Replaces the lines from the first changed one to the last. They get the file's first line ending; all other
 * bytes stay as they are.
 * @param {string} original @param {string} draft
 */
export function applyEdit(original, draft) {
  const mark = original.startsWith("\uFEFF") ? "\uFEFF" : "";
  const ending = original.match(/\r\n?|\n/)?.[0] ?? "\n";
  const [old, edited] = [lines(original.slice(mark.length)), lines(draft)];
  const isSame = (/** @type {number} */ index) => old.at(index)?.replace(/\r\n?/, "\n") === edited.at(index);
  const shorter = Math.min(old.length, edited.length);
  let [head, tail] = [0, 0];
  while (head < shorter && isSame(head)) head += 1;
  while (head + tail < shorter && isSame(-1 - tail)) tail += 1;
  const [before, after] = [old.slice(0, head), old.slice(old.length - tail)];
  const removed = old.slice(head, old.length - tail).join("");
  const added = edited.slice(head, edited.length - tail).join("").replaceAll("\n", ending);
  return { before, removed, added, after, text: mark + before.join("") + added + after.join("") };
}
