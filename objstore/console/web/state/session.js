// Who one is, what one may, and what this server can do.

import { ask } from "../request.js";
import { createStore, useStore } from "./store.js";

/**
 * @typedef {object} User
 * @property {string} name
 * @property {string} access_key
 * @property {string} account_id
 * @property {boolean} is_root
 * @property {boolean} is_account
 * @property {boolean} is_temporary signed in with temporary credentials, through OIDC or LDAP, or with a service account
 * @property {boolean} [is_service_account]
 */

/**
 * @typedef {object} Server
 * @property {string} version
 * @property {boolean} is_tls
 * @property {boolean} is_dev
 * @property {boolean} has_dev_keys
 * @property {string} [region]
 * @property {string} [s3_url]
 * @property {string[]} [website_domains]
 * @property {string[]} [operations] of S3, those that are built
 * @property {boolean} [is_cluster] absent from older nodes, which this page can reach only in a cluster
 * @property {boolean} [has_minio_dialect]
 */

/**
 * @typedef {{signed_in: boolean, user?: User, expires?: string, token?: string, may?: string[], server: Server,
 *   issuers?: Issuer[], has_ldap?: boolean}} Session
 */

/** @typedef {{id: string, name: string}} Issuer of tokens, whose accounts can sign in */

/** Undefined until the server has answered for the first time. */
export const session = createStore(/** @type {Session | undefined} */ (undefined));

/** True while a request was refused because the session is over: the page stays, and asks to sign in. */
export const hasEnded = createStore(false);

export const useSession = () => useStore(session);

export async function readSession() {
  session.set(/** @type {Session} */ (await ask("GET", "session")));
}

/**
 * @param {string} accessKey
 * @param {string} secretKey
 */
export async function signIn(accessKey, secretKey) {
  const answer = await ask("POST", "session", { access_key: accessKey, secret_key: secretKey });
  session.set(/** @type {Session} */ (answer));
  hasEnded.set(false);
}

/** Continue after a sign-in in another tab, which shares the cookie. */
export async function resumeSession() {
  const found = /** @type {Session} */ (await ask("GET", "session"));
  if (!found.signed_in) return;
  session.set(found);
  hasEnded.set(false);
}

export async function signOut() {
  await ask("DELETE", "session");
  await readSession();
}

/**
 * Tell whether an action is allowed on everything. Where it is not, it may still be on some buckets.
 *
 * @param {string} action
 */
export const may = (action) => session.get()?.may?.includes(action) ?? false;

/** Tell whether the server is one node of several. */
export const isCluster = () => session.get()?.server.is_cluster ?? true;
