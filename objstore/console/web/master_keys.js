// The admin API for master keys.

import { ask } from "./request.js";

const PATH = "api/v1/master-keys";

/** @param {AbortSignal} [signal] */
export const readMasterKeys = (signal) => /** @type {Promise<Api.MasterKeys>} */ (ask("GET", PATH, undefined, signal));

/** @param {string} name */
export const createMasterKey = (name) => ask("POST", PATH, { name });

/** @param {string} name */
export const rotateMasterKey = (name) => ask("POST", `${PATH}/${encodeURIComponent(name)}/rotate`, {});

export const startRewrap = () => ask("POST", `${PATH}/rewrap`, {});

export const protectMasterKeys = () => ask("POST", `${PATH}/protect`, {});
