// The admin API: what the pages show and change beyond S3.

import { ask } from "./request.js";

/** @param {Record<string, string | number | boolean | undefined>} query */
export const asked = (query) =>
  new URLSearchParams(
    Object.entries(query).flatMap(([name, value]) => (value === undefined || value === "" ? [] : [[name, String(value)]])),
  );

/**
 * @param {Api.BucketsAsked} query
 * @param {AbortSignal} [signal]
 */
export const listBuckets = (query, signal) =>
  /** @type {Promise<Api.Buckets>} */ (
    ask("GET", `api/v1/buckets?${asked(query)}`, undefined, signal)
  );

/**
 * @param {string} bucket
 * @param {AbortSignal} [signal]
 */
export const readBucketAccess = (bucket, signal) =>
  /** @type {Promise<Api.BucketAccess>} */ (ask("GET", `api/v1/bucket-access?${asked({ bucket })}`, undefined, signal));

/** @param {AbortSignal} [signal] */
export const listPolicyWarnings = async (signal) =>
  /** @type {Api.PolicyWarnings} */ (await ask("GET", "api/v1/policy-warnings", undefined, signal))
    .policy_warnings;

/**
 * Look at all objects below a prefix, and get the best of them with the sum of all.
 *
 * @param {Api.SearchAsked} query
 * @param {AbortSignal} [signal]
 */
export const search = (query, signal) =>
  /** @type {Promise<Api.Found>} */ (
    ask("GET", `api/v1/search?${asked(query)}`, undefined, signal)
  );

/** @param {AbortSignal} [signal] */
export const readHealth = (signal) =>
  /** @type {Promise<Api.HealthReport>} */ (ask("GET", "api/v1/health?is_brief=true", undefined, signal));

/** @param {AbortSignal} [signal] */
export const readCluster = (signal) => /** @type {Promise<Api.Cluster>} */ (ask("GET", "api/v1/cluster", undefined, signal));

/** @param {AbortSignal} [signal] */
export const readCapacity = (signal) => /** @type {Promise<Api.Capacity>} */ (ask("GET", "api/v1/capacity", undefined, signal));

/** @param {AbortSignal} [signal] */
export const readNodes = (signal) => /** @type {Promise<Api.Nodes>} */ (ask("GET", "api/v1/nodes", undefined, signal));

/**
 * Change which nodes hold data, and how fast it moves.
 *
 * @param {Api.ChangeAsked} wish with `is_trial` nothing is changed, and the answer tells what would be
 * @param {AbortSignal} [signal]
 */
export const changeNodes = (wish, signal) => /** @type {Promise<Api.Outlook>} */ (ask("POST", "api/v1/nodes", wish, signal));

/** @param {AbortSignal} [signal] */
export const readActivity = (signal) =>
  /** @type {Promise<Api.Activity>} */ (ask("GET", "api/v1/activity", undefined, signal));

/**
 * Return where an object lies.
 *
 * @param {string} bucket
 * @param {string} key
 */
export const explainObject = (bucket, key) =>
  /** @type {Promise<Api.Explanation>} */ (ask("GET", `api/v1/explain?${asked({ bucket, key })}`));

/**
 * @param {"hour" | "day" | "month"} span
 * @param {AbortSignal} [signal]
 */
export const readMetrics = (span, signal) =>
  /** @type {Promise<Api.History>} */ (
    ask("GET", `api/v1/metrics?span=${span}`, undefined, signal)
  );

/** @param {AbortSignal} [signal] */
export const listShares = (signal) => /** @type {Promise<Api.Shares>} */ (ask("GET", "api/v1/shares", undefined, signal));

/**
 * @param {Api.NewShare} share
 * @returns {Promise<Api.ShownShare>}
 */
export const createShare = (share) => /** @type {Promise<Api.ShownShare>} */ (ask("POST", "api/v1/shares", share));

/** @param {string} id */
export const revokeShare = (id) => ask("DELETE", `api/v1/shares/${encodeURIComponent(id)}`);

/**
 * Ask what one may do oneself.
 *
 * @param {Api.MayQuestion[]} questions
 * @param {AbortSignal} [signal]
 */
export const mayI = async (questions, signal) =>
  /** @type {Api.MayAnswers} */ (await ask("POST", "api/v1/may", { questions }, signal)).answers;
