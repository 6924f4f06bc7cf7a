// The admin API for master keys.

import { ask } from "./request.js";

/**
 * @typedef {object} MasterKey
 * @property {string} name
 * @property {string} arn
 * @property {"local" | "vault"} provider
 * @property {number | null} version null if `error` is set
 * @property {string} created
 * @property {boolean} is_default
 * @property {string} error empty if this node can use the key
 */
/**
 * @typedef {object} MasterKeys
 * @property {MasterKey[]} keys
 * @property {string} default_key absent from `keys` until its first use
 * @property {"none" | "key-file" | "vault"} protection
 * @property {boolean} is_beside_data
 * @property {boolean} needs_protect existing keys do not use the configured key file or Vault yet
 * @property {string} error why this node cannot use some keys
 * @property {{address: string, error: string} | null} vault
 * @property {{is_running: boolean, rewrapped: number, failed: number, error: string, ended: string | null}} rewrap
 */

const PATH = "api/v1/master-keys";

/** @param {AbortSignal} [signal] */
export const readMasterKeys = (signal) => /** @type {Promise<MasterKeys>} */ (ask("GET", PATH, undefined, signal));

/** @param {string} name */
export const createMasterKey = (name) => ask("POST", PATH, { name });

/** @param {string} name */
export const rotateMasterKey = (name) => ask("POST", `${PATH}/${encodeURIComponent(name)}/rotate`, {});

export const startRewrap = () => ask("POST", `${PATH}/rewrap`, {});

export const protectMasterKeys = () => ask("POST", `${PATH}/protect`, {});
