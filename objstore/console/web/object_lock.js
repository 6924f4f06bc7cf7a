// The S3 operations of Object Lock: the bucket's configuration, and the retention and legal hold of a version.

import { node, readDocument, textOf, writeDocument } from "./documents.js";
import { RequestError } from "./request.js";
import { address, BYPASS_HEADERS } from "./s3.js";

/** @typedef {"" | "GOVERNANCE" | "COMPLIANCE"} Mode empty for no retention */
/** @typedef {{mode: Mode, count: string, unit: "Days" | "Years"}} DefaultRetention */
/** @typedef {{mode: Mode, until: string}} Retention `until` is an ISO 8601 timestamp */
/** @typedef {{retention?: Retention, hasHold?: boolean}} Protection a part is undefined if the user may not read it */
/** @typedef {import("./copying.js").Location} Location */

/**
 * Return a bucket's default retention, or null if Object Lock is not enabled.
 *
 * @param {string} bucket
 * @param {AbortSignal} [signal]
 * @returns {Promise<DefaultRetention | null>}
 */
export async function readLock(bucket, signal) {
  const how = { needs: "s3:GetBucketObjectLockConfiguration", absent: "ObjectLockConfigurationNotFoundError", signal };
  const { root } = await readDocument(address(bucket, "", { "object-lock": "" }), how);
  if (!root) return null;
  const read = (/** @type {string} */ name) => textOf(root, "Rule", "DefaultRetention", name);
  const unit = read("Years") ? "Years" : "Days";
  return { mode: /** @type {Mode} */ (read("Mode")), count: read(unit), unit };
}

/**
 * Enable Object Lock, and replace the default retention.
 *
 * @param {string} bucket
 * @param {DefaultRetention} [retention]
 */
export function writeLock(bucket, retention) {
  const rules = retention?.mode
    ? [node("Rule", [node("DefaultRetention", [node("Mode", retention.mode), node(retention.unit, retention.count)])])]
    : [];
  const root = node("ObjectLockConfiguration", [node("ObjectLockEnabled", "Enabled"), ...rules]);
  return writeDocument(address(bucket, "", { "object-lock": "" }), root, { needs: "s3:PutBucketObjectLockConfiguration" });
}

/**
 * @param {Location} location
 * @param {"retention" | "legal-hold"} name
 */
const subresource = ({ bucket, key, version }, name) => address(bucket, key, { [name]: "", versionId: version });

/**
 * Return the protection of a version. The result is null if the bucket has no Object Lock or the user may read neither part.
 *
 * @param {Location} location
 * @param {AbortSignal} signal
 * @returns {Promise<Protection | null>}
 */
export async function readProtection(location, signal) {
  const read = (/** @type {"retention" | "legal-hold"} */ name, /** @type {string} */ needs) =>
    readDocument(subresource(location, name), { needs, absent: "NoSuchObjectLockConfiguration", signal }).catch((error) => {
      if (error instanceof RequestError && error.code === "AccessDenied") return undefined;
      throw error;
    });
  try {
    const retention = await read("retention", "s3:GetObjectRetention");
    const hold = await read("legal-hold", "s3:GetObjectLegalHold");
    if (!retention && !hold) return null;
    const mode = /** @type {Mode} */ (textOf(retention?.root, "Mode"));
    return {
      retention: retention && { mode, until: textOf(retention.root, "RetainUntilDate") },
      hasHold: hold && textOf(hold.root, "Status") === "ON",
    };
  } catch (error) {
    if (error instanceof RequestError && error.code === "InvalidRequest") return null;
    throw error;
  }
}

/**
 * @param {Location} location
 * @param {Retention} retention
 * @param {boolean} bypassesGovernance
 */
export function writeRetention(location, { mode, until }, bypassesGovernance) {
  const root = node("Retention", mode ? [node("Mode", mode), node("RetainUntilDate", until)] : []);
  const how = bypassesGovernance
    ? { needs: "s3:PutObjectRetention, s3:BypassGovernanceRetention", headers: BYPASS_HEADERS }
    : { needs: "s3:PutObjectRetention" };
  return writeDocument(subresource(location, "retention"), root, how);
}

/**
 * @param {Location} location
 * @param {boolean} isOn
 */
export const writeLegalHold = (location, isOn) =>
  writeDocument(subresource(location, "legal-hold"), node("LegalHold", [node("Status", isOn ? "ON" : "OFF")]), {
    needs: "s3:PutObjectLegalHold",
  });
