// Server-side copies for move, rename and restore. CopyObject keeps metadata and tags; this module adds what it would reset.

import { mayI } from "./admin.js";
import { isDenial, RequestError, send } from "./request.js";
import { address, headObject, readGrants } from "./s3.js";
import { t } from "./texts.js";

/** @typedef {{bucket: string, key: string, version?: string}} Location */
/** @typedef {"tags" | "acl"} Part what a copy can do without */

/** @type {Record<string, Part>} */
const DENIED_PARTS = { TagsDenied: "tags", AclDenied: "acl" };
const KEPT_HEADERS = [
  "x-amz-storage-class",
  "x-amz-website-redirect-location",
  "x-amz-server-side-encryption",
  "x-amz-server-side-encryption-aws-kms-key-id",
  "x-amz-server-side-encryption-bucket-key-enabled",
];

/**
 * Copy an object or one of its versions. The ACL is kept only within a bucket, and only if the user may read it.
 *
 * @param {Location} source
 * @param {Location} target
 * @param {{mayReplace?: boolean, drops?: Part}} [how]
 */
export async function copyObject(source, target, { mayReplace = true, drops } = {}) {
  const version = source.version ? `?versionId=${encodeURIComponent(source.version)}` : "";
  const grants = source.bucket === target.bucket && drops !== "acl" ? await grantHeaders(source) : {};
  /** @type {Record<string, string>} */
  const headers = { ...grants, "x-amz-copy-source": `/${source.bucket}/${encodeURIComponent(source.key)}${version}` };
  if (!mayReplace) headers["If-None-Match"] = "*";
  if (drops === "tags") headers["x-amz-tagging-directive"] = "REPLACE";
  try {
    for (const [name, value] of await headObject(source.bucket, source.key, source.version)) {
      if (KEPT_HEADERS.includes(name)) headers[name] = value;
    }
    await send({ method: "PUT", path: address(target.bucket, target.key), headers });
  } catch (error) {
    if (!(error instanceof RequestError) || !["AccessDenied", "Status403"].includes(error.code)) throw error;
    const cause = await explainDenial(source, target, Object.keys(grants).length > 0).catch(() => undefined);
    throw cause ? new RequestError(cause.code, cause.message, error) : error;
  }
}

/**
 * Return the part of an object that the user may not copy.
 *
 * @param {unknown} error from `copyObject`
 * @returns {Part | undefined}
 */
export const deniedPart = (error) => (error instanceof RequestError ? DENIED_PARTS[error.code] : undefined);

/**
 * Rename an object atomically, without overwriting another. Returns false if the caller should copy and delete it instead, which
 * is possible in more buckets and explains a denial.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {string} newKey
 */
export async function renameObject(bucket, key, newKey) {
  const headers = {
    "x-amz-rename-source": `/${bucket}/${encodeURIComponent(key)}`,
    "x-amz-client-token": crypto.getRandomValues(new Uint32Array(4)).join("-"), // A browser resends after a lost connection.
    "If-None-Match": "*",
  };
  try {
    await send({ method: "PUT", path: address(bucket, newKey, { renameObject: "" }), headers });
    return true;
  } catch (error) {
    if (error instanceof RequestError && ["NotImplemented", "AccessDenied", "InvalidRequest"].includes(error.code)) return false;
    throw error;
  }
}

/**
 * Return the headers that give a copy the ACL of its source. The default ACL needs none.
 *
 * @param {Location} source
 */
async function grantHeaders({ bucket, key, version }) {
  const grants = await readGrants(bucket, key, version).catch((error) => {
    if (isDenial(error)) return [];
    throw error;
  });
  /** @type {Record<string, string>} */
  const headers = {};
  if (grants.every(({ isOwner }) => isOwner)) return headers;
  for (const { grantee, permission } of grants) {
    const name = `x-amz-grant-${permission.toLowerCase().replace("_", "-")}`;
    headers[name] = headers[name] ? `${headers[name]}, ${grantee}` : grantee;
  }
  return headers;
}

/**
 * Name the permissions that a denied copy lacks, which S3's error does not. Returns undefined if the user has them all.
 *
 * @param {Location} source
 * @param {Location} target
 * @param {boolean} hasGrants
 */
async function explainDenial(source, target, hasGrants) {
  const ask = (/** @type {string} */ action, /** @type {Location} */ { bucket, key }) => ({ action, bucket, key });
  const read = source.version ? "s3:GetObjectVersion" : "s3:GetObject";
  const required = [ask(read, source), ask("s3:PutObject", target), ...(hasGrants ? [ask("s3:PutObjectAcl", target)] : [])];
  const questions = [...required, ask(`${read}Tagging`, source), ask("s3:PutObjectTagging", target)];
  const answers = await mayI(questions);
  const missing = questions.filter((_, index) => !answers[index]);
  if (!missing.length) return undefined;
  const { action } = missing[0];
  const code = action === "s3:PutObjectAcl" ? "AclDenied" : "CopyDenied";
  if (required.includes(missing[0])) return { code, message: t("error.needs", { action }) };
  const actions = missing.map((one) => one.action).join(", ");
  return { code: "TagsDenied", message: t("copy.needs-tagging", { actions }) };
}
