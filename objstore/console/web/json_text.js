// Reformatting of JSON text. Only whitespace changes: parsing and serializing would round large numbers.

const TOKEN = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s"{}[\],:]+/g;

/** @param {string} text valid JSON */
export const compactJson = (text) => (text.match(TOKEN) ?? []).join("");

/**
 * Indent a one-line document. A document with line breaks keeps its author's layout.
 *
 * @param {string} text valid JSON
 */
export function indentJson(text) {
  if (text.trim().includes("\n")) return text;
  let depth = 0;
  const newline = () => `\n${"  ".repeat(depth)}`;
  const pieces = (text.match(TOKEN) ?? []).map((token) => {
    if (token === "{" || token === "[") {
      depth += 1;
      return token + newline();
    }
    if (token === "}" || token === "]") {
      depth -= 1;
      return newline() + token;
    }
    return token === "," ? token + newline() : token === ":" ? ": " : token;
  });
  return pieces.join("");
}
