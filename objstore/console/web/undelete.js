// Brings back objects that a delete marker hides: by removing the marker, or else by copying the last version.

import { copyObject, deniedPart } from "./copying.js";
import { listDeletedKeys, readRestore, startRestore } from "./data_services.js";
import { deleteVersions, IncompleteError, targetsOf } from "./deletion.js";
import { isAllowed, mayListVersions, TO_COPY_VERSIONS } from "./permissions.js";
import { isDenial, RequestError } from "./request.js";
import { BATCH_KEYS, deleteObjects, listObjects, listVersions, replicatesMarkers } from "./s3.js";
import { t } from "./texts.js";
import { inTurn } from "./transfers/slots.js";

/** @typedef {import("./s3.js").Target} Target */
/** @typedef {"markers" | "copies"} Method */
/** @typedef {import("./deletion.js").Selection} Selection */
/** @typedef {import("./deletion.js").Failed} Failed */
/** @typedef {{bucket: string, selection: Selection, markers: Target[], method: Method}} Deletion and the markers it added */

const POLL_MS = 200;

/** @param {unknown} error */
const isForbidden = (error) => error instanceof RequestError && error.code === "AccessDenied";

/**
 * Return how the user can undo the deletion of a selection, or undefined if that is not possible.
 * A replica keeps its delete marker when the source's is removed, but it receives a copy.
 *
 * @param {string} bucket
 * @param {Selection} selection
 * @returns {Promise<Method | undefined>}
 */
export async function undeleteMethod(bucket, { keys, folders }) {
  const scopes = [...keys.map((key) => ({ key })), ...folders.map((prefix) => ({ prefix }))];
  const mayRemove = await isAllowed(bucket, scopes, ["s3:DeleteObjectVersion"]);
  if (mayRemove && !(await replicatesMarkers(bucket))) return "markers";
  const mayCopy = (await isAllowed(bucket, scopes, TO_COPY_VERSIONS)) && (await mayListVersions(bucket, keys[0] ?? folders[0]));
  if (mayCopy) return "copies";
  return mayRemove ? "markers" : undefined;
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
 * Make the last content of a deleted key current again, or throw the reason why it is not.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {Method} method
 * @param {{drops?: import("./copying.js").Part, marker?: string}} [how]
 *   with `marker`, no other delete marker may hide the content
 */
export async function undelete(bucket, key, method, { drops, marker } = {}) {
  const { version, markers } = await lastContent(bucket, key);
  if (!markers.length) throw new Error(t("restore.superseded"));
  if (marker && markers.some((one) => one.version !== marker)) throw new Error(t("restore.deleted-again"));
  if (method === "markers") {
    await deleteVersions(bucket, markers);
    if ((await lastContent(bucket, key)).markers.length) throw new Error(t("restore.deleted-again"));
    return;
  }
  try {
    await copyObject({ bucket, key, version }, { bucket, key }, { mayReplace: false, drops });
  } catch (error) {
    if (error instanceof RequestError && error.status === 412) throw new Error(t("restore.superseded"));
    if (!isDenial(error) || deniedPart(error) === "acl") throw error;
    if (!(await restoreOnServer(bucket, key).catch(() => false))) throw error;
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
 * Return those of some keys that have a current object. A folder takes one request per 1,000 objects.
 *
 * @param {string} bucket
 * @param {Selection} selection it covers the keys
 * @param {Set<string>} wanted
 */
async function existingKeys(bucket, { keys, folders }, wanted) {
  const found = new Set();
  const readKey = async (/** @type {string} */ key) => {
    const { objects } = await listObjects(bucket, { prefix: key, delimiter: "", limit: 1 });
    if (objects[0]?.key === key) found.add(key);
  };
  await Promise.all(keys.map((key) => inTurn(() => readKey(key))));
  for await (const page of targetsOf(bucket, { keys: [], folders }, false)) {
    for (const { key } of page) if (wanted.has(key)) found.add(key);
  }
  return found;
}

/**
 * Remove the delete markers of a deletion, and return the keys that this did not bring back.
 * S3 reports success whatever a marker hides, so only a comparison of listings shows the result.
 *
 * @param {Deletion} deletion
 * @returns {Promise<Failed[]>}
 */
async function removeMarkers({ bucket, selection, markers }) {
  const wanted = new Set(markers.map(({ key }) => key));
  const existing = () => existingKeys(bucket, selection, wanted);
  const before = await existing().catch((error) => (isForbidden(error) ? null : Promise.reject(error)));
  /** @type {Map<string, unknown>} */
  const errors = new Map();
  for (let at = 0; at < markers.length; at += BATCH_KEYS) {
    const { failed } = await deleteObjects(bucket, markers.slice(at, at + BATCH_KEYS));
    for (const { key, error } of failed) errors.set(key, error);
  }
  if (!before) throw errors.size ? [...errors.values()][0] : new Error(t("restore.unverified"));
  const after = await existing();
  const failures = markers
    .filter(({ key }) => before.has(key) || !after.has(key))
    .map(({ key }) => ({ key, error: before.has(key) ? new Error(t("restore.superseded")) : errors.get(key) }));
  // The report gives the reason of the first failure only.
  if (failures.length) failures[0].error ??= await whyStillDeleted(bucket, failures[0].key);
  return failures;
}

/**
 * @param {string} bucket
 * @param {string} key
 */
const whyStillDeleted = (bucket, key) =>
  lastContent(bucket, key).then(
    () => new Error(t("restore.deleted-again")),
    (error) => (isForbidden(error) ? new Error(t("restore.still-deleted")) : error),
  );

/**
 * Copy the last versions of deleted keys, and return those that failed.
 *
 * @param {string} bucket
 * @param {(Target & {error?: unknown})[]} markers a copy drops the part that `error` says was denied
 * @returns {Promise<Failed[]>}
 */
async function copyVersions(bucket, markers) {
  const results = await Promise.allSettled(
    markers.map(({ key, version, error }) =>
      inTurn(() => undelete(bucket, key, "copies", { marker: version, drops: deniedPart(error) })),
    ),
  );
  return results.flatMap((one, at) => (one.status === "rejected" ? [{ ...markers[at], error: one.reason }] : []));
}

/**
 * Undo a deletion, but no change by another client. It continues past objects that do not come back, and then throws
 * `IncompleteError`.
 *
 * @param {Deletion} deletion
 * @param {Failed[]} [again] the failures of an earlier attempt to copy, to retry without the parts that were denied
 */
export async function undoDeletion(deletion, again) {
  const { bucket, markers, method } = deletion;
  const failures = await (method === "markers" ? removeMarkers(deletion) : copyVersions(bucket, again ?? markers));
  if (failures.length) throw new IncompleteError(t("undone", { count: markers.length - failures.length }), failures);
}
