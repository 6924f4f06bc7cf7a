// The admin API: what the pages show and change beyond S3.

import { ask } from "./request.js";

/** @typedef {{since: string, bytes: number, objects: number}} Growth */

/**
 * @typedef {object} BucketRow
 * @property {string} name
 * @property {string} created
 * @property {"" | "Enabled" | "Suspended" | null} versioning what is in it is null for whoever may not list it
 * @property {number | null} objects
 * @property {number | null} versions
 * @property {number | null} bytes
 * @property {number | null} upload_bytes of parts of uploads that are open
 * @property {number | null} [snapshot_bytes] of objects that only snapshots keep
 * @property {number | null} [shared_bytes] of renamed and restored objects that the quota does not count again
 * @property {number | null} [used_bytes] that the quota counts
 * @property {number | null} quota_bytes
 * @property {number | null} quota_objects
 * @property {boolean} is_public
 * @property {boolean} honors_object_acls individual objects can be public through their own ACLs
 * @property {string[]} [prefixes] what the caller can list if it cannot list the whole bucket
 * @property {Growth[]} growth over a day and over a month, where that is known
 */

/** @typedef {{key: string, key_encoded: string, size: number, modified: string, etag: string}} FoundObject */

/** @param {Record<string, string | number | undefined>} query */
export const asked = (query) =>
  new URLSearchParams(
    Object.entries(query).flatMap(([name, value]) => (value === undefined || value === "" ? [] : [[name, String(value)]])),
  );

/**
 * @param {{prefix?: string, after?: string, limit?: number}} query
 * @param {AbortSignal} [signal]
 */
export const listBuckets = (query, signal) =>
  /** @type {Promise<{buckets: BucketRow[], next: string | null}>} */ (
    ask("GET", `api/v1/buckets?${asked(query)}`, undefined, signal)
  );

/**
 * @typedef {{audience: "anonymous" | "authenticated", statement: number | null, actions: string[], resources: string[],
 *   is_limited: boolean}} PublicGrant `statement` is null for the bucket ACL
 */
/**
 * @typedef {{policy: string, unsupported: string[], grants: PublicGrant[], honors_object_acls: boolean,
 *   private_policy: string, public_policy: string}} BucketAccess an empty policy text means no policy
 */

/**
 * @param {string} bucket
 * @param {AbortSignal} [signal]
 */
export const readBucketAccess = (bucket, signal) =>
  /** @type {Promise<BucketAccess>} */ (ask("GET", `api/v1/bucket-access?${asked({ bucket })}`, undefined, signal));

/**
 * @typedef {{kind: "bucket" | "managed" | "inline" | "trust", account_id: string, arn: string, policy_name: string,
 *   unsupported: string[]}} PolicyWarning
 */

/** @param {AbortSignal} [signal] */
export const listPolicyWarnings = async (signal) =>
  /** @type {{policy_warnings: PolicyWarning[]}} */ (await ask("GET", "api/v1/policy-warnings", undefined, signal))
    .policy_warnings;

/**
 * Look at all objects below a prefix, and get the best of them with the sum of all.
 *
 * @param {{bucket: string, prefix?: string, contains?: string, order?: "name" | "newest" | "largest", limit?: number,
 *   after?: string}} query
 * @param {AbortSignal} [signal]
 */
export const search = (query, signal) =>
  /** @type {Promise<{objects: FoundObject[], scanned: number, found: number, bytes: number, next: string | null}>} */ (
    ask("GET", `api/v1/search?${asked(query)}`, undefined, signal)
  );

/**
 * @typedef {{slot: string, directory: string, is_up: boolean, cause: string, size_bytes: number, free_bytes: number,
 *   reserve_bytes: number, errors: number, node: string}} Drive `node` is empty for drives of the node that answers
 */
/** @typedef {{version: number, partitions: number, width: number, slots: string[], homes: number[][]}} Ring */
/** @typedef {{state: string, scheme: string, problems: Record<string, string>, drives: Drive[], ring: Ring}} Cluster */

/** @param {AbortSignal} [signal] */
export const readCluster = (signal) => /** @type {Promise<Cluster>} */ (ask("GET", "api/v1/cluster", undefined, signal));

/**
 * @typedef {{size_bytes: number, free_bytes: number, stored_bytes: number, objects: number, buckets: number,
 *   physical_bytes: number, is_physical_partial: boolean}} Capacity
 */

/** @param {AbortSignal} [signal] */
export const readCapacity = (signal) => /** @type {Promise<Capacity>} */ (ask("GET", "api/v1/capacity", undefined, signal));

/**
 * @typedef {object} ClusterNode
 * @property {string} address
 * @property {string} zone
 * @property {"self" | "alive" | "suspect" | "down" | "out" | "refused" | "unreached" | "unlisted"} state
 * @property {string} problem
 * @property {boolean} holds_data
 * @property {"" | "new" | "drained" | "absent" | "removed"} out why it gets no data
 * @property {number} share of all data
 */
/** @typedef {{is_counting: boolean, percent: number, bytes_left: number, left_s: number | null}} HealProgress */
/**
 * @typedef {{partitions_done: number, partitions: number, moved_bytes: number, waiting: number, is_stopped: boolean,
 *   progress?: HealProgress | null}} Move
 */
/**
 * @typedef {{nodes: ClusterNode[], next_loss: "nothing" | "writes" | "pause" | "data",
 *   is_in_place: boolean, pace: number, move: Move | null}} ClusterNodes
 */

/** @param {AbortSignal} [signal] */
export const readNodes = (signal) => /** @type {Promise<ClusterNodes>} */ (ask("GET", "api/v1/nodes", undefined, signal));

/** @typedef {{add?: string, drain?: string, is_gone?: boolean, pace?: number}} Wish */
/** @typedef {{shards: string, nodes: {address: string, share: number}[], moves_bytes: number, takes_s: number}} Outlook */

/**
 * Change which nodes hold data, and how fast it moves.
 *
 * @param {Wish & {is_trial?: boolean}} wish with `is_trial` nothing is changed, and the answer tells what would be
 * @param {AbortSignal} [signal]
 */
export const changeNodes = (wish, signal) => /** @type {Promise<Outlook>} */ (ask("POST", "api/v1/nodes", wish, signal));

/**
 * @typedef {{name: string, is_running: boolean, left: number | null, done: number | null, ended: string | null,
 *   error: string, progress?: HealProgress | null}} Job
 */

/** @param {AbortSignal} [signal] */
export const readActivity = (signal) =>
  /** @type {Promise<{jobs: Job[], other_jobs: Job[], silent: string[]}>} */ (ask("GET", "api/v1/activity", undefined, signal));

/** @typedef {{number: number, slot: string, state: "good" | "missing" | "damaged" | "away"}} Shard */
/**
 * @typedef {{size: number, partition: number, scheme: string, is_inline: boolean, blocks_count: number,
 *   blocks: {number: number, part: number, partition: number, shards: Shard[]}[]}} Places
 */

/**
 * Return where an object lies.
 *
 * @param {string} bucket
 * @param {string} key
 */
export const explainObject = (bucket, key) =>
  /** @type {Promise<Places>} */ (ask("GET", `api/v1/explain?${asked({ bucket, key })}`));

/**
 * @typedef {{at: string, requests: number, errors: number, seconds: number, bytes_in: number, bytes_out: number,
 *   used_bytes: number,
 *   free_bytes: number}} Point
 */

/**
 * @param {"hour" | "day" | "month"} span
 * @param {AbortSignal} [signal]
 */
export const readMetrics = (span, signal) =>
  /** @type {Promise<{step_s: number, since: string, points: Point[], node: string}>} */ (
    ask("GET", `api/v1/metrics?span=${span}`, undefined, signal)
  );

/**
 * @typedef {{id: string, bucket: string, key: string, url: string, by: string, created: string, expires: string, fetched: number,
 *   last_fetched: string | null, version_id: string | null}} Share
 */

/** @param {AbortSignal} [signal] */
export const listShares = (signal) => /** @type {Promise<{shares: Share[]}>} */ (ask("GET", "api/v1/shares", undefined, signal));

/**
 * @param {{bucket: string, key: string, version_id?: string, expires_s: number}} share
 * @returns {Promise<Share>}
 */
export const createShare = (share) => /** @type {Promise<Share>} */ (ask("POST", "api/v1/shares", share));

/** @param {string} id */
export const revokeShare = (id) => ask("DELETE", `api/v1/shares/${encodeURIComponent(id)}`);

/** @typedef {{action: string, bucket: string, key?: string, prefix?: string}} Question */

/**
 * Ask what one may do oneself.
 *
 * @param {Question[]} questions
 * @param {AbortSignal} [signal]
 */
export const mayI = async (questions, signal) =>
  /** @type {{answers: boolean[]}} */ (await ask("POST", "api/v1/may", { questions }, signal)).answers;
