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

/** @type {(signal: AbortSignal) => Promise<Api.Targets>} */
export const listTargets = (signal) => call("GET", "targets", { signal });

/** @type {(target: Api.NewTarget) => Promise<Api.TargetStatus>} */
export const addTarget = (body) => call("POST", "targets", { body });

/** @type {(name: string) => Promise<Api.TargetTest>} */
export const testTarget = (name) => call("POST", `targets/${encodeURIComponent(name)}/test`);

/** @type {(name: string) => Promise<void>} */
export const removeTarget = (name) => call("DELETE", `targets/${encodeURIComponent(name)}`);

/** @type {(bucket: string, path: string, signal: AbortSignal) => Promise<Api.TargetArn[]>} */
export const listBucketTargets = async (bucket, path, signal) =>
  (await call("GET", `buckets/${bucket}/${path}`, { signal })).targets;

/** @type {(bucket: string, query: Query, signal: AbortSignal) => Promise<Api.Changes>} */
export const readChanges = (bucket, query, signal) => call("GET", `buckets/${bucket}/changes`, { query, signal });

/** @type {(bucket: string, signal: AbortSignal) => Promise<Api.FeedStatus>} */
export const readFeed = (bucket, signal) => call("GET", `buckets/${bucket}/change-feed`, { signal });

/** @type {(bucket: string, seconds: number) => Promise<unknown>} 0 seconds turn the feed off */
export const writeFeed = (bucket, seconds) =>
  call(seconds ? "PUT" : "DELETE", `buckets/${bucket}/change-feed`, {
    body: seconds ? { retention_seconds: seconds } : undefined,
  });

/** @type {(bucket: string, signal: AbortSignal) => Promise<Api.ReplicationReport>} */
export const readReplication = (bucket, signal) => call("GET", `buckets/${bucket}/replication`, { signal });

/** @type {(bucket: string, destination: string) => Promise<unknown>} */
export const resync = (bucket, destination) => call("POST", `buckets/${bucket}/replication/resync`, { body: { destination } });

/** @type {(request: Api.NewRestore) => Promise<Api.Restore>} */
export const startRestore = (body) => call("POST", "restores", { body });

/** @type {(restore: Api.Restore, signal?: AbortSignal) => Promise<Api.Restore>} */
export const readRestore = ({ id, bucket }, signal) => call("GET", `restores/${id}`, { query: { bucket }, signal });

/** @type {(restore: Api.Restore) => Promise<Api.Restore>} */
export const cancelRestore = ({ id, bucket }) => call("DELETE", `restores/${id}`, { query: { bucket } });

/** @type {(bucket: string, signal: AbortSignal) => Promise<Api.Restores>} */
export const listRestores = (bucket, signal) => call("GET", "restores", { query: { bucket }, signal });

/** @type {(query: {bucket: string, prefix: string, after?: string}, signal?: AbortSignal) => Promise<Api.DeletedKeys>} */
export const listDeletedKeys = (query, signal) => call("GET", "deleted-keys", { query, signal });

/** @type {(bucket: string, signal?: AbortSignal) => Promise<Api.RestoreWindowStatus>} */
export const readWindow = (bucket, signal) => call("GET", "restore-window", { query: { bucket }, signal });

/** @type {(bucket: string, seconds: number) => Promise<Api.RestoreWindowStatus>} */
export const writeWindow = (bucket, seconds) => call("PUT", "restore-window", { body: { bucket, seconds } });

/** @type {(bucket: string, signal: AbortSignal) => Promise<Api.AccessLogStatus>} */
export const readLogStatus = (bucket, signal) => call("GET", "access-log", { query: { bucket }, signal });

/** @type {(bucket: string, signal: AbortSignal) => Promise<Api.InventoryStatuses>} */
export const readInventoryStatus = (bucket, signal) => call("GET", "inventories", { query: { bucket }, signal });

/** @type {(bucket: string, id: string) => Promise<Api.InventoryStatus>} */
export const runInventory = (bucket, id) => call("POST", "inventories/run", { body: { bucket, id } });

/** @type {(signal: AbortSignal) => Promise<Api.ImportList>} */
export const listImports = (signal) => call("GET", "imports", { signal });

/** @type {(id: string) => Promise<void>} */
export const forgetImport = (id) => call("DELETE", `imports/${encodeURIComponent(id)}`);
