// The user's permissions on a bucket and its objects, so that pages offer only the actions that are allowed.

import { mayI } from "./admin.js";
import { isDenial } from "./request.js";
import { listVersions } from "./s3.js";
import { useLoaded } from "./state/loading.js";

/** @typedef {{key?: string, prefix?: string}} Scope an object, a folder in which some key must be allowed, or else the bucket */
/** @typedef {(...actions: string[]) => boolean} Can whether all of the actions are allowed */

const QUESTIONS_MAX = 100;
/** What a restore that copies versions needs on their keys. */
export const TO_COPY_VERSIONS = ["s3:GetObjectVersion", "s3:PutObject"];

/**
 * Return the user's permissions. Until the server responds, those of `meanwhile` apply.
 *
 * @param {string} bucket
 * @param {Scope | undefined} scope undefined asks nothing
 * @param {string[]} actions
 * @param {Can} [meanwhile]
 * @returns {Can}
 */
export function useAllowed(bucket, scope, actions, meanwhile = () => true) {
  const questions = scope ? actions.map((action) => ({ action, bucket, ...scope })) : [];
  const { data } = useLoaded(async (signal) => scope && mayI(questions, signal), [JSON.stringify(questions)]);
  return data ? (...wanted) => wanted.every((action) => data[actions.indexOf(action)]) : meanwhile;
}

/**
 * Return whether all actions are allowed in all scopes.
 *
 * @param {string} bucket
 * @param {Scope[]} scopes
 * @param {string[]} actions
 */
export async function isAllowed(bucket, scopes, actions) {
  const questions = scopes.flatMap((scope) => actions.map((action) => ({ action, bucket, ...scope })));
  for (let at = 0; at < questions.length; at += QUESTIONS_MAX) {
    if ((await mayI(questions.slice(at, at + QUESTIONS_MAX))).includes(false)) return false;
  }
  return true;
}

/**
 * Return whether the versions below a prefix can be listed. Only a listing evaluates the conditions on `s3:prefix`.
 *
 * @param {string} bucket
 * @param {string} prefix
 */
export async function mayListVersions(bucket, prefix) {
  if (await isAllowed(bucket, [{}], ["s3:ListBucketVersions"])) return true;
  if (!prefix) return false;
  return listVersions(bucket, { prefix, limit: 1 }).then(
    () => true,
    (error) => (isDenial(error) ? false : Promise.reject(error)),
  );
}

/**
 * Return whether the user can restore objects of a folder from their versions or from the restore window.
 *
 * @param {string} bucket
 * @param {string} prefix
 */
export const mayRestoreIn = async (bucket, prefix) =>
  (await isAllowed(bucket, [{ prefix }], TO_COPY_VERSIONS)) && mayListVersions(bucket, prefix);
