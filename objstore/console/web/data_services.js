// The admin API of targets, the change feed, replication, restores, reports and imports.

import { asked } from "./admin.js";
import { ask } from "./request.js";

/** @typedef {Record<string, string | number | undefined>} Query */

/**
 * @param {string} method
 * @param {string} path
 * @param {{query?: Query, body?: unknown, signal?: AbortSignal}} [request]
 * @returns {Promise<any>}
 */
export const call = (method, path, { query, body, signal } = {}) =>
  ask(method, `api/v1/${path}${query ? `?${asked(query)}` : ""}`, body, signal);

/** @typedef {{name: string, kind: string, arn: string}} TargetName */
/**
 * @typedef {TargetName & {url: string, options: Record<string, string>, secrets: string[], source: "api" | "environment",
 *   status: "online" | "offline" | "unknown", error: string}} Target
 */
/**
 * @typedef {{kind: string, example_url: string, options: {name: string, meaning: string, default: string, is_secret: boolean,
 *   is_required: boolean, choices: string[]}[]}} TargetKind
 */

/** @type {(signal: AbortSignal) => Promise<{targets: Target[], kinds: TargetKind[]}>} */
export const listTargets = (signal) => call("GET", "targets", { signal });

/** @type {(target: Pick<Target, "name" | "kind" | "url" | "options">) => Promise<Target>} */
export const addTarget = (body) => call("POST", "targets", { body });

/** @type {(name: string) => Promise<{is_ok: boolean, error: string}>} */
export const testTarget = (name) => call("POST", `targets/${encodeURIComponent(name)}/test`);

/** @type {(name: string) => Promise<void>} */
export const removeTarget = (name) => call("DELETE", `targets/${encodeURIComponent(name)}`);

/** @type {(bucket: string, path: string, signal: AbortSignal) => Promise<TargetName[]>} */
export const listBucketTargets = async (bucket, path, signal) =>
  (await call("GET", `buckets/${bucket}/${path}`, { signal })).targets;

/** @typedef {{time: string, cause: string, key: string, size: number, etag: string}} Change */
/** @typedef {{name: string, backlog: number, lag_seconds: number, lost: number, error: string}} Consumer */
/**
 * @typedef {{enabled: boolean, expires: string | null, retention_seconds: number | null, size_bytes: number,
 *   consumers: Consumer[]}} Feed
 */

/** @type {(bucket: string, query: Query, signal: AbortSignal) => Promise<{changes: Change[], token: string, gap: boolean}>} */
export const readChanges = (bucket, query, signal) => call("GET", `buckets/${bucket}/changes`, { query, signal });

/** @type {(bucket: string, signal: AbortSignal) => Promise<Feed>} */
export const readFeed = (bucket, signal) => call("GET", `buckets/${bucket}/change-feed`, { signal });

/** @type {(bucket: string, seconds: number) => Promise<unknown>} 0 seconds turn the feed off */
export const writeFeed = (bucket, seconds) =>
  call(seconds ? "PUT" : "DELETE", `buckets/${bucket}/change-feed`, {
    body: seconds ? { retention_seconds: seconds } : undefined,
  });

/**
 * @typedef {Consumer & {is_scanning: boolean, scanned: number, failed: number, lost_deletes: number, catalog_error: string,
 *   failures: {key: string, cause: string, attempts: number}[]}} Destination
 */

/** @type {(bucket: string, signal: AbortSignal) => Promise<{destinations: Destination[]}>} */
export const readReplication = (bucket, signal) => call("GET", `buckets/${bucket}/replication`, { signal });

/** @type {(bucket: string, destination: string) => Promise<unknown>} */
export const resync = (bucket, destination) => call("POST", `buckets/${bucket}/replication/resync`, { body: { destination } });

/**
 * @typedef {{bucket: string, prefix: string, at?: string, snapshot?: string | null} &
 *   Partial<Record<"dry_run" | "allow_incomplete" | "allow_data_loss" | "delete_after_failures", boolean>>} RestoreRequest
 */
/**
 * @typedef {RestoreRequest & Record<"scanned" | "restored" | "deleted" | "unchanged" | "skipped" | "failed" | "bytes" |
 *   "customer_encrypted", number> & {id: string, exact: boolean, requester: string, error: string, started: string,
 *   state: "running" | "done" | "cancelled" | "failed", position: string, at: string, undo_snapshot?: string | null,
 *   changes: {key: string, action: "restore" | "delete"}[], failures: {key: string, code: string, message: string}[]}} Restore
 */

/** @type {(request: RestoreRequest) => Promise<Restore>} */
export const startRestore = (body) => call("POST", "restores", { body });

/** @type {(restore: Restore, signal: AbortSignal) => Promise<Restore>} */
export const readRestore = ({ id, bucket }, signal) => call("GET", `restores/${id}`, { query: { bucket }, signal });

/** @type {(restore: Restore) => Promise<Restore>} */
export const cancelRestore = ({ id, bucket }) => call("DELETE", `restores/${id}`, { query: { bucket } });

/** @type {(bucket: string, signal: AbortSignal) => Promise<{restores: Restore[]}>} */
export const listRestores = (bucket, signal) => call("GET", "restores", { query: { bucket }, signal });

/** @typedef {{seconds: number, earliest: string | null, versions: number, bytes: number}} RestoreWindow */

/** @type {(bucket: string, signal: AbortSignal) => Promise<RestoreWindow>} */
export const readWindow = (bucket, signal) => call("GET", "restore-window", { query: { bucket }, signal });

/** @type {(bucket: string, seconds: number) => Promise<RestoreWindow>} */
export const writeWindow = (bucket, seconds) => call("PUT", "restore-window", { body: { bucket, seconds } });

/**
 * @typedef {{id: string, state: "disabled" | "scheduled" | "running" | "failing", next_run: string | null, rows: number,
 *   error: string, last: {finished: string, rows: number, manifest_bucket: string, manifest_key: string} | null}} InventoryStatus
 */

/** @type {(bucket: string, signal: AbortSignal) => Promise<{error: string}>} */
export const readLogStatus = (bucket, signal) => call("GET", "access-log", { query: { bucket }, signal });

/** @type {(bucket: string, signal: AbortSignal) => Promise<{inventories: InventoryStatus[]}>} */
export const readInventoryStatus = (bucket, signal) => call("GET", "inventories", { query: { bucket }, signal });

/** @type {(bucket: string, id: string) => Promise<InventoryStatus>} */
export const runInventory = (bucket, id) => call("POST", "inventories/run", { body: { bucket, id } });

/**
 * @typedef {Record<"versions_copied" | "bytes_copied" | "versions_left" | "bytes_left" | "deleted" | "failed" |
 *   "bytes_per_second", number> & {is_listed: boolean, lag_seconds: number | null, error: string,
 *   failures: {bucket: string, key: string, reason: string}[]}} ImportProgress
 */
/**
 * @typedef {{id: string, source: string, state: "copying" | "watching" | "verifying" | "finished" | "failed" | "stopped",
 *   updated: number, is_stale: boolean, progress: ImportProgress}} Import
 */

/** @type {(signal: AbortSignal) => Promise<{imports: Import[]}>} */
export const listImports = (signal) => call("GET", "imports", { signal });

/** @type {(id: string) => Promise<void>} */
export const forgetImport = (id) => call("DELETE", `imports/${encodeURIComponent(id)}`);
