// The admin API for the scrub.

import { ask } from "./request.js";

/**
 * @typedef {object} Pass
 * @property {string} bucket empty for the whole store
 * @property {string} started
 * @property {string | null} ended
 * @property {"running" | "complete" | "incomplete" | "cancelled"} result
 * @property {number} percent
 * @property {number} objects
 * @property {number} bytes
 * @property {number} found
 * @property {number} repaired
 * @property {number} unrecoverable
 * @property {string[]} skipped why the pass is incomplete
 */
/**
 * @typedef {object} Scrub
 * @property {"idle" | "running" | "paused"} state
 * @property {number} interval_s 0 if no passes are scheduled
 * @property {number} rate_bytes per drive and second
 * @property {string | null} next
 * @property {Pass | null} current
 * @property {Pass | null} last
 * @property {string | null} last_complete
 * @property {number} unrecoverable
 */
/**
 * @typedef {object} Unrecoverable
 * @property {string} bucket
 * @property {string} key empty for catalog damage that belongs to no known object
 * @property {string} version_id
 * @property {string} upload_id
 * @property {string} cause
 * @property {string} found
 * @property {string[]} snapshots
 * @property {boolean} is_in_window
 */
/** @typedef {"start" | "pause" | "resume" | "cancel"} ScrubAction */

/** @param {AbortSignal} [signal] */
export const readScrub = (signal) => /** @type {Promise<Scrub>} */ (ask("GET", "api/v1/scrub", undefined, signal));

/** @param {ScrubAction} action */
export const controlScrub = (action) => ask("POST", "api/v1/scrub", { action });

/**
 * @param {string} after
 * @param {AbortSignal} [signal]
 */
export const listUnrecoverable = (after, signal) =>
  /** @type {Promise<{objects: Unrecoverable[], next: string | null}>} */ (
    ask("GET", `api/v1/scrub/unrecoverable?${new URLSearchParams({ after })}`, undefined, signal)
  );
