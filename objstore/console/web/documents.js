// S3 configuration documents as plain trees. An editor changes single elements, so everything else survives a save.

import { textChecksum } from "./crc32c.js";
import { RequestError, send } from "./request.js";
import { escapeXml, XML_SPACE } from "./s3.js";

/** @typedef {{name: string, text: string, children: Node[]}} Node an XML element, which has either text or children */

/**
 * @param {string} name
 * @param {string | Node[]} [content]
 * @returns {Node}
 */
export const node = (name, content = []) =>
  typeof content === "string" ? { name, text: content, children: [] } : { name, text: "", children: content };

/**
 * @param {Node | undefined} parent
 * @param {string} name
 */
export const childOf = (parent, name) => parent?.children.find((child) => child.name === name);

/**
 * Return the text at a path below an element, or "" if the path does not exist.
 *
 * @param {Node | undefined} parent
 * @param {string[]} path
 */
export const textOf = (parent, ...path) => path.reduce(childOf, parent)?.text ?? "";

/**
 * Return a copy of an element in which one child is replaced, added or, without `content`, removed.
 *
 * @param {Node} parent
 * @param {string} name
 * @param {string | Node[]} [content]
 */
export function withChild(parent, name, content) {
  const at = parent.children.findIndex((child) => child.name === name);
  const added = content === undefined ? [] : [node(name, content)];
  return node(parent.name, at < 0 ? [...parent.children, ...added] : parent.children.toSpliced(at, 1, ...added));
}

/**
 * Like `withChild`, at a path. Missing ancestors are created, and those that a removal leaves empty are removed.
 *
 * @param {Node} parent
 * @param {string[]} path
 * @param {string | Node[]} [content]
 * @returns {Node}
 */
export function withPath(parent, [name, ...rest], content) {
  if (!rest.length) return withChild(parent, name, content);
  const { children } = withPath(childOf(parent, name) ?? node(name), rest, content);
  return withChild(parent, name, children.length ? children : undefined);
}

/**
 * @param {Node | undefined} parent
 * @param {string} name
 */
export const childrenOf = (parent, name) => parent?.children.filter((child) => child.name === name) ?? [];

/**
 * @param {unknown} one
 * @param {unknown} other
 */
export const isEqual = (one, other) => JSON.stringify(one) === JSON.stringify(other);

/**
 * @param {Element} element
 * @returns {Node}
 */
const parse = (element) =>
  node(element.localName, element.children.length ? [...element.children].map(parse) : (element.textContent ?? ""));

/**
 * @param {Node} element
 * @returns {string}
 */
export const toXml = ({ name, text, children }, attributes = ` xmlns="${XML_SPACE}"`) =>
  `<${name}${attributes}>${escapeXml(text)}${children.map((child) => toXml(child, "")).join("")}</${name}>`;

/**
 * Read a document.
 *
 * @param {string} path
 * @param {{needs: string, absent?: string, signal?: AbortSignal}} how `absent` is the error code for "not configured"
 * @returns {Promise<{root?: Node, response?: XMLHttpRequest}>}
 */
export async function readDocument(path, { needs, absent, signal }) {
  try {
    const response = await send({ method: "GET", path, needs, signal });
    if (!response.responseXML) throw new Error("the server's response is not XML");
    return { root: parse(response.responseXML.documentElement), response };
  } catch (error) {
    if (error instanceof RequestError && error.code === absent) return {};
    throw error;
  }
}

/**
 * Store a document with the checksum that S3 requires, or delete it if `root` is undefined.
 *
 * @param {string} path
 * @param {Node | undefined} root
 * @param {{needs: string, headers?: Record<string, string>}} how
 */
export function writeDocument(path, root, { needs, headers }) {
  if (!root) return send({ method: "DELETE", path, needs });
  const body = toXml(root);
  const checked = { ...headers, "Content-Type": "application/xml", "x-amz-checksum-crc32c": textChecksum(body) };
  return send({ method: "PUT", path, needs, body, headers: checked });
}
