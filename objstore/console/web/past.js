// What a bucket held at a moment: of each key the newest version that was there then, unless that is a delete marker.

import { copyObject } from "./copying.js";
import { IncompleteError } from "./deletion.js";
import { isDenial } from "./request.js";
import { listVersions } from "./s3.js";
import { t } from "./texts.js";
import { inTurn } from "./transfers/slots.js";

/** @typedef {import("./s3.js").Entry} Entry */
/** @typedef {import("./s3.js").Listing} Listing */

const PAGE_ROWS = 1000;

/**
 * Yield pages of a folder as it was.
 *
 * @param {string} bucket
 * @param {Date} at
 * @param {{prefix: string, delimiter?: string, signal?: AbortSignal}} asked
 * @returns {AsyncGenerator<Listing>}
 */
export async function* pagesAt(bucket, at, asked) {
  // Versions of a key stand together, the newest first, also where a page ends between them.
  let decided = "";
  for (let after = /** @type {Record<string, string> | undefined} */ ({}); after;) {
    const page = await listVersions(bucket, { ...asked, limit: PAGE_ROWS, after });
    const objects = page.objects.filter(({ key, modified }) => {
      if (key === decided || modified > at) return false;
      decided = key;
      return true;
    });
    after = page.next;
    yield { folders: page.folders, objects: objects.filter(({ isMarker }) => !isMarker), next: after };
  }
}

/**
 * Make an old version the current one again.
 *
 * @param {string} bucket
 * @param {Entry} entry
 */
export const restoreVersion = (bucket, { key, version }) => copyObject({ bucket, key, version }, { bucket, key });

/**
 * Bring back everything below a folder as it was. What came later under other names stays.
 * It continues past versions that cannot be copied, such as those with SSE-C, and then throws `IncompleteError`.
 *
 * @param {string} bucket
 * @param {string} prefix
 * @param {Date} at
 * @returns {Promise<number>} how many objects have changed
 */
export async function restoreFolder(bucket, prefix, at) {
  let count = 0;
  /** @type {import("./deletion.js").Failed[]} */
  const failures = [];
  const restore = (/** @type {Entry} */ entry) =>
    inTurn(() => restoreVersion(bucket, entry)).then(
      () => (count += 1),
      (error) => failures.push({ key: entry.key, error }),
    );
  try {
    for await (const { objects } of pagesAt(bucket, at, { prefix, delimiter: "" })) {
      await Promise.all(objects.filter(({ isLatest }) => !isLatest).map(restore));
      for (const { error } of failures) if (!isDenial(error)) throw error;
    }
  } catch (error) {
    throw new IncompleteError(t("undone", { count }), failures, error);
  }
  if (failures.length) throw new IncompleteError(t("undone", { count }), failures);
  return count;
}
