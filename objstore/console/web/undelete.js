// Brings back objects that a delete marker hides: by removing the marker, or else by copying the last version.

import { copyObject } from "./copying.js";
import { listDeletedKeys, readRestore, startRestore } from "./data_services.js";
import { deleteVersions, IncompleteError } from "./deletion.js";
import { isAllowed, mayListVersions, TO_COPY_VERSIONS } from "./permissions.js";
import { isDenial, RequestError } from "./request.js";
import { listVersions } from "./s3.js";
import { t } from "./texts.js";
import { inTurn } from "./transfers/slots.js";

/** @typedef {import("./s3.js").Target} Target */
/** @typedef {"markers" | "copies"} Method */

const POLL_MS = 200;

/**
 * Return how the user can undo the deletion of a selection, or undefined if that is not possible.
 *
 * @param {string} bucket
 * @param {import("./deletion.js").Selection} selection
 * @returns {Promise<Method | undefined>}
 */
export async function undeleteMethod(bucket, { keys, folders }) {
  const scopes = [...keys.map((key) => ({ key })), ...folders.map((prefix) => ({ prefix }))];
  if (await isAllowed(bucket, scopes, ["s3:DeleteObjectVersion"])) return "markers";
  const mayCopy = (await isAllowed(bucket, scopes, TO_COPY_VERSIONS)) && (await mayListVersions(bucket, keys[0] ?? folders[0]));
  return mayCopy ? "copies" : undefined;
}

/**
 * Return the newest version of a key that has content, and the delete markers above it.
 *
 * @param {string} bucket
 * @param {string} key
 */
async function lastContent(bucket, key) {
  /** @type {Target[]} */
  const markers = [];
  for (let after = {}; ;) {
    const { objects, next } = await listVersions(bucket, { prefix: key, delimiter: "", limit: 20, after });
    for (const { version, isMarker } of objects.filter((entry) => entry.key === key)) {
      if (!isMarker) return { version, markers };
      markers.push({ key, version });
    }
    if (next?.["key-marker"] !== key) throw new RequestError("NoVersionLeft", t("restore.nothing"), { status: 404 });
    after = next;
  }
}

/**
 * Make the last content of a deleted key current again. A key that has been written since stays as it is.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {Method} method
 */
export async function undelete(bucket, key, method) {
  const { version, markers } = await lastContent(bucket, key);
  if (!markers.length) return;
  if (method === "markers") return deleteVersions(bucket, markers);
  try {
    await copyObject({ bucket, key, version }, { bucket, key }, { mayReplace: false });
  } catch (error) {
    if (!isDenial(error) || !(await restoreOnServer(bucket, key).catch(() => false))) throw error;
  }
}

/**
 * Run a point-in-time restore of one deleted key, and return whether that brought it back. Unlike CopyObject, it needs neither
 * the key of an SSE-C object nor the permission to read a version's tags, and has no size limit.
 *
 * @param {string} bucket
 * @param {string} key
 */
async function restoreOnServer(bucket, key) {
  const [found] = (await listDeletedKeys({ bucket, prefix: key })).keys;
  if (found?.key !== key) return false;
  let restore = await startRestore({ bucket, key, at: found.at, allow_incomplete: found.allow_incomplete });
  while (restore.state === "running") {
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    restore = await readRestore(restore);
  }
  return restore.restored > 0;
}

/**
 * Undo a deletion. Copying continues past objects that are denied, and then throws `IncompleteError`.
 *
 * @param {string} bucket
 * @param {Target[]} markers those that the deletion added
 * @param {Method} method
 */
export async function undoDeletion(bucket, markers, method) {
  if (method === "markers") return deleteVersions(bucket, markers);
  const results = await Promise.allSettled(markers.map(({ key }) => inTurn(() => undelete(bucket, key, method))));
  const failures = results.flatMap((one, at) => (one.status === "rejected" ? [{ ...markers[at], error: one.reason }] : []));
  if (failures.length) throw new IncompleteError(t("undone", { count: markers.length - failures.length }), failures);
}
