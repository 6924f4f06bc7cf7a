// The admin API for the scrub.

import { ask } from "./request.js";

/** @param {AbortSignal} [signal] */
export const readScrub = (signal) => /** @type {Promise<Api.ScrubStatus>} */ (ask("GET", "api/v1/scrub", undefined, signal));

/** @param {Api.ScrubCommand["action"]} action */
export const controlScrub = (action) => ask("POST", "api/v1/scrub", { action });

/**
 * @param {string} after
 * @param {AbortSignal} [signal]
 */
export const listUnrecoverable = (after, signal) =>
  /** @type {Promise<Api.UnrecoverablePage>} */ (
    ask("GET", `api/v1/scrub/unrecoverable?${new URLSearchParams({ after })}`, undefined, signal)
  );
