// The admin API of bucket snapshots and their schedules.

import { call } from "./data_services.js";

/** Selects a snapshot in an S3 request. */
export const SNAPSHOT_PARAMETER = "x-tigris-snapshot-version";

/** @typedef {{name: string, every_seconds: number, keep: number}} NewSchedule */

/** @param {Api.BucketSnapshot} snapshot */
export const snapshotName = ({ name, id }) => name || id;

/** @type {(bucket: string, signal?: AbortSignal) => Promise<Api.BucketSnapshots>} */
export const listSnapshots = (bucket, signal) => call("GET", `buckets/${bucket}/snapshots`, { signal });

/** @type {(bucket: string, name: string) => Promise<Api.BucketSnapshot>} */
export const createSnapshot = (bucket, name) => call("POST", `buckets/${bucket}/snapshots`, { body: { name } });

/** @type {(bucket: string, id: string) => Promise<void>} */
export const deleteSnapshot = (bucket, id) => call("DELETE", `buckets/${bucket}/snapshots/${id}`);

/**
 * Return the first changes, at least `count` if there are that many. A page of the server can be empty.
 *
 * @param {string} bucket
 * @param {string} id
 * @param {{to: string, prefix: string, count: number, signal: AbortSignal}} asked `to` is empty for the live bucket
 */
export async function compareSnapshot(bucket, id, { to, prefix, count, signal }) {
  const changes = /** @type {Api.SnapshotChange[]} */ ([]);
  let after = /** @type {string | null} */ ("");
  while (after !== null && changes.length < count) {
    const query = { to: to || undefined, prefix, after, limit: Math.min(count, 1000) };
    /** @type {Api.SnapshotDiff} */
    const page = await call("GET", `buckets/${bucket}/snapshots/${id}/diff`, { query, signal });
    changes.push(...page.changes);
    after = page.next;
  }
  return { changes, hasMore: after !== null };
}

/** @type {(bucket: string, id: string, seconds: number) => Promise<Api.PinnedCredentials>} */
export const pinCredentials = (bucket, id, seconds) =>
  call("POST", `buckets/${bucket}/snapshots/${id}/credentials`, { body: { duration_seconds: seconds } });

/** @type {(bucket: string, signal?: AbortSignal) => Promise<Api.SnapshotSchedules>} */
export const listSchedules = (bucket, signal) => call("GET", `buckets/${bucket}/snapshot-schedules`, { signal });

/** @type {(bucket: string, schedule: NewSchedule) => Promise<Api.SnapshotSchedule>} */
export const writeSchedule = (bucket, { name, ...body }) =>
  call("PUT", `buckets/${bucket}/snapshot-schedules/${encodeURIComponent(name)}`, { body });

/** @type {(bucket: string, name: string) => Promise<void>} */
export const removeSchedule = (bucket, name) => call("DELETE", `buckets/${bucket}/snapshot-schedules/${name}`);
