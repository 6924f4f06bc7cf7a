// Object previews. The server chooses a safe content type, and stored scripts never run.

import { formatBytes, visible } from "../../format.js";
import { Icon } from "../../parts/icon.js";
import { showLoaded } from "../../parts/page.js";
import { h, useState } from "../../preact.js";
import { RequestError, send } from "../../request.js";
import { address, head } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";

const TEXT_BYTES_MAX = 256 * 1024;
const HTML_BYTES_MAX = 2 * 1024 * 1024;
const COMPRESSED = /\b(gzip|deflate|br|zstd)\b/;

/**
 * Return the start of a compressed text, or undefined if it cannot be decoded. For a range, the server sends the stored bytes.
 *
 * @param {string} path
 * @param {string} encoding
 * @param {AbortSignal} signal
 */
async function decompressedStart(path, encoding, signal) {
  const headers = { Range: `bytes=0-${TEXT_BYTES_MAX - 1}` };
  const { responseText } = await send({ method: "GET", path, headers, isBinary: true, signal });
  const stored = new Blob([Uint8Array.from(responseText, (character) => character.charCodeAt(0))]);
  const format = /** @type {CompressionFormat} */ (encoding === "br" ? "brotli" : encoding);
  let text = "";
  try {
    const reader = stored.stream().pipeThrough(new DecompressionStream(format)).pipeThrough(new TextDecoderStream()).getReader();
    for (let piece = await reader.read(); !piece.done && text.length <= TEXT_BYTES_MAX; piece = await reader.read()) {
      text += piece.value;
    }
    return text;
  } catch {
    return text || undefined; // The range can end within the stream.
  }
}

/**
 * Return the element that displays an object, and the start of the object if it is shown as text.
 *
 * @param {string} path
 * @param {number} size
 * @param {string} encoding the object's Content-Encoding
 * @param {AbortSignal} signal
 * @returns {Promise<{element: string, text?: string}>} `element` is empty if there is no preview
 */
async function load(path, size, encoding, signal) {
  if (size === 0) return { element: "" };
  try {
    const type = (await head({ path, signal })).getResponseHeader("content-type")?.toLowerCase() ?? "";
    const [family] = type.split("/");
    const [compression] = encoding.toLowerCase().match(COMPRESSED) ?? [];
    if (family === "image") return { element: "img" };
    if (compression && !(compression === "gzip" && type.startsWith("text/html") && size <= TEXT_BYTES_MAX)) {
      const text = family === "text" ? await decompressedStart(path, compression, signal) : undefined;
      return { element: text === undefined ? "" : "pre", text };
    }
    if (family === "video" || family === "audio") return { element: family };
    if (family !== "text" || (type.startsWith("text/html") && size <= HTML_BYTES_MAX)) return { element: "iframe" };
    /** @type {Record<string, string>} */
    const headers = size > TEXT_BYTES_MAX ? { Range: `bytes=0-${TEXT_BYTES_MAX - 1}` } : {};
    return { element: "pre", text: (await send({ method: "GET", path, headers, signal })).responseText };
  } catch (error) {
    if (error instanceof RequestError && error.code === "NoPreview") return { element: "" };
    throw error;
  }
}

/** @param {{bucket: string, keyName: string, name: string, version?: string, size: number, encoding?: string}} props */
export function Preview({ bucket, keyName, name, version, size, encoding = "" }) {
  const [hasFailed, setFailed] = useState(false);
  const src = address(bucket, keyName, { versionId: version }, "view");
  const loaded = useLoaded((signal) => load(src, size, encoding, signal), [src, size]);
  const onError = () => setFailed(true);
  const label = t("preview", { name: visible(name) });
  if (!loaded.data) return h("div", { class: "preview" }, showLoaded(loaded, () => null));
  const { element, text = "" } = loaded.data;
  if (!element || hasFailed) {
    const why = t(size === 0 ? "preview.empty" : "preview.none");
    return h("div", { class: "preview none" }, h(Icon, { name: "file" }), h("p", null, why));
  }
  if (element === "pre") {
    // A compressed object expands beyond its stored size.
    const isPartial = Math.max(size, text.length) > TEXT_BYTES_MAX;
    return h(
      "div",
      { class: "preview text" },
      h("pre", { role: "region", tabIndex: 0, "aria-label": label }, text.slice(0, TEXT_BYTES_MAX)),
      isPartial && h("p", { class: "quiet" }, t("preview.partial", { size: formatBytes(TEXT_BYTES_MAX) })),
    );
  }
  if (element === "iframe") return h("div", { class: "preview page-preview" }, h("iframe", { src, title: label }));
  if (element === "img") return h("div", { class: "preview" }, h("img", { src, alt: label, onError }));
  return h("div", { class: "preview" }, h(element, { src, controls: true, preload: "metadata", "aria-label": label, onError }));
}
