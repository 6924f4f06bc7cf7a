// The operations of S3 that the pages use. The session stands in place of a signature.

import { textChecksum } from "./crc32c.js";
import { isDenial, RequestError, send, withNeeds } from "./request.js";

export const XML_SPACE = "http://s3.amazonaws.com/doc/2006-03-01/";
/** Keys of one DeleteObjects. */
export const BATCH_KEYS = 1000;
export const BYPASS_HEADERS = { "x-amz-bypass-governance-retention": "true" };

/**
 * @typedef {object} Entry an object, an old version or a delete marker
 * @property {string} key
 * @property {number} size
 * @property {Date} modified
 * @property {string} [etag]
 * @property {string} [version]
 * @property {boolean} [isLatest]
 * @property {boolean} [isMarker]
 * @property {boolean} [isLost] set on a delete marker whose key has no version left
 */

// Characters that no XML may have, not even as a reference.
const NOT_IN_XML = /[\u0000-\u0008\u000b\u000c\u000e-\u001f\ufffe\uffff]/;

/** @typedef {{folders: string[], objects: Entry[], next: Record<string, string> | undefined}} Listing */
/** @typedef {{key: string, version?: string}} Target */
/** @typedef {{key: string, id: string, begun: Date}} OpenUpload */

/**
 * Return the URL of a bucket or an object. A key goes into the query, because browsers and proxies normalize paths.
 *
 * @param {string} bucket
 * @param {string} [key]
 * @param {Record<string, string | undefined>} [query]
 * @param {"s3" | "view"} [route]
 */
export function address(bucket, key = "", query = {}, route = "s3") {
  const object = key ? `${bucket}/${key}` : undefined;
  const given = Object.entries({ object, ...query }).filter(([, value]) => value !== undefined);
  const asked = given.map(([name, value]) => (value ? `${name}=${encodeURIComponent(/** @type {string} */ (value))}` : name));
  return `${route}/${key ? "_" : bucket}${asked.length ? `?${asked.join("&")}` : ""}`;
}

/**
 * @param {Element | Document} node
 * @param {string} name
 */
const all = (node, name) => [...node.getElementsByTagName(name)];

/**
 * @param {Element | Document} node
 * @param {string} name
 */
const text = (node, name) => node.getElementsByTagName(name)[0]?.textContent ?? "";

/** @param {string} value */
export const escapeXml = (value) => value.replace(/[&<>"\u0000-\u001f]/g, (character) => `&#${character.charCodeAt(0)};`);

/** @param {XMLHttpRequest} answer */
function xmlOf(answer) {
  if (!answer.responseXML) throw new Error("the server's response is not XML");
  return answer.responseXML;
}

/**
 * @param {string} name
 * @param {boolean} hasLock
 */
export function createBucket(name, hasLock) {
  if (!hasLock) return send({ method: "PUT", path: address(name) });
  const needs = "s3:CreateBucket, s3:PutBucketVersioning, s3:PutBucketObjectLockConfiguration";
  return send({ method: "PUT", path: address(name), needs, headers: { "x-amz-bucket-object-lock-enabled": "true" } });
}

/** @param {string} name */
export const deleteBucket = (name) => send({ method: "DELETE", path: address(name) });

/**
 * @param {string} bucket
 * @param {{prefix: string, delimiter?: string, limit?: number, after?: Record<string, string>, signal?: AbortSignal}} asked
 * @returns {Promise<Listing>}
 */
export async function listObjects(bucket, { prefix, delimiter = "/", limit = 200, after = {}, signal }) {
  const query = { "list-type": "2", "encoding-type": "url", prefix, delimiter, "max-keys": String(limit), ...after };
  const xml = xmlOf(await send({ method: "GET", path: address(bucket, "", query), signal }));
  const token = text(xml, "NextContinuationToken");
  return { ...listingOf(xml, ["Contents"]), next: token ? { "continuation-token": token } : undefined };
}

/**
 * List versions and delete markers, newest first for each key.
 *
 * @param {string} bucket
 * @param {{prefix: string, delimiter?: string, limit?: number, after?: Record<string, string>, signal?: AbortSignal}} asked
 * @returns {Promise<Listing>}
 */
export async function listVersions(bucket, { prefix, delimiter = "/", limit = 200, after = {}, signal }) {
  const query = { versions: "", "encoding-type": "url", prefix, delimiter, "max-keys": String(limit), ...after };
  const xml = xmlOf(await send({ method: "GET", path: address(bucket, "", query), signal }));
  const next = {
    "key-marker": decodeURIComponent(text(xml, "NextKeyMarker")),
    "version-id-marker": text(xml, "NextVersionIdMarker") || undefined,
  };
  const isCut = text(xml, "IsTruncated") === "true";
  return {
    ...listingOf(xml, ["Version", "DeleteMarker"]),
    next: isCut ? /** @type {Record<string, string>} */ (next) : undefined,
  };
}

/**
 * @param {Document} xml
 * @param {string[]} kinds elements that stand for a row, in the order of the answer
 */
function listingOf(xml, kinds) {
  const rows = [...xml.documentElement.children].filter((node) => kinds.includes(node.localName));
  return {
    folders: all(xml, "CommonPrefixes").map((node) => decodeURIComponent(text(node, "Prefix"))),
    objects: rows.map((node) => ({
      key: decodeURIComponent(text(node, "Key")),
      size: Number(text(node, "Size")),
      modified: new Date(text(node, "LastModified")),
      etag: text(node, "ETag"),
      version: text(node, "VersionId") || undefined,
      isLatest: text(node, "IsLatest") !== "false",
      isMarker: node.localName === "DeleteMarker",
    })),
  };
}

/**
 * Delete up to 1,000 keys in one request.
 *
 * @param {string} bucket
 * @param {Target[]} targets
 * @param {{bypassesGovernance?: boolean}} [how]
 * @returns {Promise<{deleted: (Target & {marker?: string})[],
 *   failed: (Target & {error: RequestError})[]}>} with the delete markers that were made
 */
export async function deleteObjects(bucket, targets, { bypassesGovernance = false } = {}) {
  const headers = bypassesGovernance ? BYPASS_HEADERS : {};
  const together = targets.filter(({ key }) => !NOT_IN_XML.test(key));
  const result = together.length ? await deleteTogether(bucket, together, headers) : { deleted: [], failed: [] };
  for (const { key, version } of targets.filter(({ key }) => NOT_IN_XML.test(key))) {
    try {
      result.deleted.push(await deleteObject(bucket, { key, version }, headers));
    } catch (error) {
      if (!isDenial(error)) throw error;
      result.failed.push({ key, version, error: /** @type {RequestError} */ (error) });
    }
  }
  const bypass = bypassesGovernance ? ", s3:BypassGovernanceRetention" : "";
  for (const { version, error } of result.failed) {
    withNeeds(error, version ? `s3:DeleteObjectVersion${bypass}` : "s3:DeleteObject");
  }
  return result;
}

/**
 * @param {string} bucket
 * @param {Target} target
 * @param {Record<string, string>} headers
 */
async function deleteObject(bucket, { key, version }, headers) {
  const answer = await send({ method: "DELETE", path: address(bucket, key, { versionId: version }), headers });
  const isMarker = answer.getResponseHeader("x-amz-delete-marker") === "true";
  return { key, version, marker: (isMarker && !version && answer.getResponseHeader("x-amz-version-id")) || undefined };
}

/**
 * @param {string} bucket
 * @param {Target[]} targets
 * @param {Record<string, string>} extraHeaders
 */
async function deleteTogether(bucket, targets, extraHeaders) {
  const rows = targets.map(({ key, version }) => {
    const id = version ? `<VersionId>${escapeXml(version)}</VersionId>` : "";
    return `<Object><Key>${escapeXml(key)}</Key>${id}</Object>`;
  });
  const body = `<Delete xmlns="${XML_SPACE}">${rows.join("")}</Delete>`;
  const headers = { ...extraHeaders, "Content-Type": "application/xml", "x-amz-checksum-crc32c": textChecksum(body) };
  const xml = xmlOf(
    await send({ method: "POST", path: address(bucket, "", { delete: "", "encoding-type": "url" }), headers, body }),
  );
  const target = (/** @type {Element} */ node) => ({ key: text(node, "Key"), version: text(node, "VersionId") || undefined });
  const error = (/** @type {Element} */ node) => new RequestError(text(node, "Code"), text(node, "Message"));
  return {
    deleted: all(xml, "Deleted").map((node) => ({ ...target(node), marker: text(node, "DeleteMarkerVersionId") || undefined })),
    failed: all(xml, "Error").map((node) => ({ ...target(node), error: error(node) })),
  };
}

/**
 * Send a HEAD request. Its errors have no body, so a GET fetches the cause of those whose status does not explain them.
 * An object that is encrypted with a customer-provided key (SSE-C) gets the console's own code `CustomerKeyRequired`.
 *
 * @param {Omit<import("./request.js").Asked, "method">} request
 */
export async function head(request) {
  try {
    return await send({ ...request, method: "HEAD" });
  } catch (error) {
    if (!(error instanceof RequestError) || !/^Status(400|5..)$/.test(error.code)) throw error;
    const cause = await send({ ...request, method: "GET", headers: { Range: "bytes=0-0" } }).catch((found) => found);
    if (!(cause instanceof RequestError)) throw error;
    const needsKey = cause.code === "InvalidRequest" && /Server Side Encryption/i.test(cause.message);
    throw needsKey ? new RequestError("CustomerKeyRequired", cause.message, cause) : cause;
  }
}

/** @param {unknown} error */
export const needsCustomerKey = (error) => error instanceof RequestError && error.code === "CustomerKeyRequired";

/**
 * @param {string} bucket
 * @param {string} key
 * @param {string} [version]
 * @param {AbortSignal} [signal]
 */
export async function headObject(bucket, key, version, signal) {
  const path = address(bucket, key, { versionId: version });
  const answer = await head({ path, headers: { "x-amz-checksum-mode": "ENABLED" }, signal });
  const lines = answer.getAllResponseHeaders().trim().split("\r\n");
  const headers = new Map(
    lines.map((line) => /** @type {[string, string]} */ ([line.slice(0, line.indexOf(":")), line.slice(line.indexOf(":") + 2)])),
  );
  // The server moves the stored encoding to a header that the browser does not act on.
  if (headers.get("content-encoding") === "identity") headers.delete("content-encoding");
  const encoding = headers.get("x-objstore-content-encoding");
  return encoding ? headers.set("content-encoding", encoding) : headers;
}

/**
 * @param {string} bucket
 * @param {AbortSignal} [signal]
 * @returns {Promise<"Off" | "Enabled" | "Suspended">}
 */
export async function readVersioning(bucket, signal) {
  const path = address(bucket, "", { versioning: "" });
  const xml = xmlOf(await send({ method: "GET", path, needs: "s3:GetBucketVersioning", signal }));
  return /** @type {"Enabled" | "Suspended"} */ (text(xml, "Status")) || "Off";
}

/**
 * Return a bucket's versioning state, or "Unknown" if it cannot be read.
 *
 * @param {string} bucket
 * @param {AbortSignal} [signal]
 */
export const versioningOf = (bucket, signal) => readVersioning(bucket, signal).catch(() => /** @type {const} */ ("Unknown"));

/**
 * Return whether a rule replicates delete markers. It is false if the bucket has no rules, or the user cannot read them.
 *
 * @param {string} bucket
 */
export const replicatesMarkers = (bucket) =>
  send({ method: "GET", path: address(bucket, "", { replication: "" }) }).then(
    (response) => all(xmlOf(response), "DeleteMarkerReplication").some((node) => text(node, "Status") === "Enabled"),
    () => false,
  );

/**
 * @param {string} bucket
 * @param {string} key
 * @param {string} [version]
 * @param {AbortSignal} [signal]
 * @returns {Promise<[string, string][]>}
 */
export async function readTags(bucket, key, version, signal) {
  const xml = xmlOf(await send({ method: "GET", path: address(bucket, key, { tagging: "", versionId: version }), signal }));
  return all(xml, "Tag").map((node) => [text(node, "Key"), text(node, "Value")]);
}

/**
 * @param {string} bucket
 * @param {string} key
 * @param {[string, string][]} tags
 * @param {string} [version]
 */
export function writeTags(bucket, key, tags, version) {
  const rows = tags.map(([name, value]) => `<Tag><Key>${escapeXml(name)}</Key><Value>${escapeXml(value)}</Value></Tag>`);
  const body = `<Tagging><TagSet>${rows.join("")}</TagSet></Tagging>`;
  return send({ method: "PUT", path: address(bucket, key, { tagging: "", versionId: version }), body });
}

/**
 * Return an object's ACL, with each grantee in the syntax of the `x-amz-grant-*` headers.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {string} [version]
 */
export async function readGrants(bucket, key, version) {
  const xml = xmlOf(await send({ method: "GET", path: address(bucket, key, { acl: "", versionId: version }) }));
  const owner = text(all(xml, "Owner")[0], "ID");
  return all(xml, "Grant").map((node) => ({
    grantee: text(node, "URI") ? `uri="${text(node, "URI")}"` : `id="${text(node, "ID")}"`,
    permission: text(node, "Permission"),
    isOwner: text(node, "ID") === owner,
  }));
}

/**
 * Store an empty object whose name ends in a slash: what clients show as a folder. A browser would give a body a content type.
 *
 * @param {string} bucket
 * @param {string} key
 */
export const createFolder = (bucket, key) => send({ method: "PUT", path: address(bucket, key) });

/**
 * @param {string} bucket
 * @param {string} [prefix]
 * @param {AbortSignal} [signal]
 * @returns {Promise<OpenUpload[]>} the first 1,000 uploads in parts that nobody has finished
 */
export async function listUploads(bucket, prefix = "", signal) {
  /** @type {OpenUpload[]} */
  const uploads = [];
  const needs = "s3:ListBucketMultipartUploads";
  for (let after = {}; ;) {
    const query = { uploads: "", "encoding-type": "url", prefix, ...after };
    const xml = xmlOf(await send({ method: "GET", path: address(bucket, "", query), needs, signal }));
    for (const node of all(xml, "Upload")) {
      const key = decodeURIComponent(text(node, "Key"));
      uploads.push({ key, id: text(node, "UploadId"), begun: new Date(text(node, "Initiated")) });
    }
    if (text(xml, "IsTruncated") !== "true") return uploads;
    after = { "key-marker": decodeURIComponent(text(xml, "NextKeyMarker")), "upload-id-marker": text(xml, "NextUploadIdMarker") };
  }
}

/**
 * @param {string} bucket
 * @param {string} key
 * @param {string} id
 */
export const abortUpload = (bucket, key, id) => send({ method: "DELETE", path: address(bucket, key, { uploadId: id }) });

/**
 * Discard all uploads in parts of a bucket.
 *
 * @param {string} bucket
 */
export async function abortUploads(bucket) {
  for (let found = await listUploads(bucket); found.length; found = await listUploads(bucket)) {
    for (const { key, id } of found) await abortUpload(bucket, key, id);
  }
}
