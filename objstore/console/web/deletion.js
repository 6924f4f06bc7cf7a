// Bulk deletion and its undo. One request deletes up to 1,000 keys.

import { search } from "./admin.js";
import { quoted } from "./format.js";
import { explain } from "./parts/failure.js";
import { isLocked } from "./request.js";
import { BATCH_KEYS, deleteObjects, listObjects, listVersions } from "./s3.js";
import { t } from "./texts.js";

/** @typedef {import("./s3.js").Target} Target */
/** @typedef {Target & {error: unknown}} Failed */
/**
 * @typedef {object} Selection
 * @property {string[]} keys exact keys
 * @property {string[]} folders prefixes, each standing for all keys that start with it
 * @property {string} [contains] limits `folders` to the current objects that a search for this text finds
 */

/**
 * Yield what a selection means, page by page.
 *
 * @param {string} bucket
 * @param {Selection} selection
 * @param {boolean} withVersions also old versions and delete markers, each by its id
 * @returns {AsyncGenerator<Target[]>}
 */
export async function* targetsOf(bucket, { keys, folders, contains }, withVersions) {
  if (contains) {
    for (const prefix of folders) yield* matches(bucket, prefix, contains);
    return;
  }
  if (!withVersions)
    for (let at = 0; at < keys.length; at += BATCH_KEYS) yield keys.slice(at, at + BATCH_KEYS).map((key) => ({ key }));
  const list = withVersions ? listVersions : listObjects;
  for (const prefix of withVersions ? [...folders, ...keys] : folders) {
    const isKey = keys.includes(prefix);
    /** @type {Record<string, string> | undefined} */
    let after = {};
    while (after) {
      const page = await list(bucket, { prefix, delimiter: "", limit: BATCH_KEYS, after });
      const found = page.objects.filter(({ key }) => !isKey || key === prefix);
      if (found.length) yield found.map(({ key, version }) => (withVersions ? { key, version } : { key }));
      // The versions of one key stand together, before those of longer ones.
      after = isKey && found.length < page.objects.length ? undefined : page.next;
    }
  }
}

/**
 * @param {string} bucket
 * @param {string} prefix
 * @param {string} contains
 */
async function* matches(bucket, prefix, contains) {
  for (let after = /** @type {string | null} */ (""); typeof after === "string";) {
    const page = await search({ bucket, prefix, contains, limit: BATCH_KEYS, after });
    yield page.objects.map(({ key }) => ({ key }));
    after = page.next;
  }
}

/**
 * Delete a selection. It continues past objects that cannot be deleted, and then throws `IncompleteError`.
 *
 * @param {string} bucket
 * @param {Selection} selection
 * @param {{isForGood?: boolean, bypassesGovernance?: boolean, onProgress?: (count: number) => void}} how
 *   `isForGood` deletes all versions
 * @returns {Promise<{count: number, markers: Target[]}>} the delete markers, whose deletion takes it back
 */
export async function deleteSelection(bucket, selection, { isForGood = false, bypassesGovernance, onProgress }) {
  let count = 0;
  /** @type {Target[]} */
  const markers = [];
  /** @type {Failed[]} */
  const failures = [];
  const done = () => t(isForGood ? "deleted.versions" : "deleted", { count });
  try {
    for await (const targets of targetsOf(bucket, selection, isForGood)) {
      const { deleted, failed } = await deleteObjects(bucket, targets, { bypassesGovernance });
      count += deleted.length;
      failures.push(...failed);
      for (const { key, marker } of deleted) if (marker) markers.push({ key, version: marker });
      onProgress?.(count);
    }
  } catch (error) {
    throw new IncompleteError(done(), failures, error, markers);
  }
  if (failures.length) throw new IncompleteError(done(), failures, undefined, markers);
  return { count, markers };
}

/** A bulk operation that did not reach every object. The message says what was done and what failed. */
export class IncompleteError extends Error {
  /**
   * @param {string} done the text for the part that succeeded
   * @param {Failed[]} failures
   * @param {unknown} [cause] the error that stopped the operation early
   * @param {Target[]} [markers] delete markers that an undo removes
   */
  constructor(done, failures, cause, markers = []) {
    const locked = failures.filter(({ error }) => isLocked(error));
    const others = failures.filter(({ error }) => !isLocked(error));
    const summary = cause
      ? t("incomplete.stopped", { done, message: explain(cause) })
      : others.length
        ? t("incomplete", { done, count: others.length, name: quoted(others[0].key), message: explain(others[0].error) })
        : t("incomplete.done", { done });
    const kept = locked.length ? ` ${t("incomplete.locked", { count: locked.length, name: quoted(locked[0].key) })}` : "";
    super(summary + kept);
    this.failures = failures;
    this.markers = markers;
    this.hasLocked = locked.length > 0;
  }
}

/**
 * Delete versions or delete markers by their ids.
 *
 * @param {string} bucket
 * @param {Target[]} targets
 * @param {{bypassesGovernance?: boolean}} [how]
 */
export async function deleteVersions(bucket, targets, how) {
  for (let at = 0; at < targets.length; at += BATCH_KEYS) {
    const { failed } = await deleteObjects(bucket, targets.slice(at, at + BATCH_KEYS), how);
    if (failed.length) throw failed[0].error;
  }
}
