// What a bucket held at a moment: of each key the newest version that was there then, unless that is a delete marker.

import { listVersions } from "./s3.js";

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
