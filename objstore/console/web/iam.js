// Users, keys and policies: actions of IAM with AWS's own names.

import { asked } from "./admin.js";
import { ask, RequestError } from "./request.js";

/** @typedef {{UserName: string, Arn: string, CreateDate: string, PermissionsBoundary?: {PermissionsBoundaryArn: string}}} User */
/** @typedef {[action: string, parameters: Record<string, string>]} Question */
/** @typedef {{AccessKeyId: string, SecretAccessKey: string}} NewKey */
/** @typedef {{PolicyName: string, PolicyArn: string}} Attached */
/**
 * @typedef {{PolicyName: string, Arn: string, DefaultVersionId: string, AttachmentCount?: number,
 *   PermissionsBoundaryUsageCount?: number, UpdateDate?: string}} ManagedPolicy
 */
/**
 * @typedef {{PrincipalArn: string, ActionName: string, ResourceArn: string, Reason: string, RequestId: string,
 *   LastRefused: string,
 *   Times: number}} RefusedRequest
 */
/**
 * @typedef {{EvalDecision: "allowed" | "implicitDeny" | "explicitDeny",
 *   MatchedStatements?: {SourcePolicyId: string, SourcePolicyType: string}[]}} Verdict
 */

/**
 * Do one action of IAM.
 *
 * @param {string} action
 * @param {Record<string, unknown>} [parameters]
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export const iam = (action, parameters = {}, signal) => ask("POST", `api/v1/iam/${action}`, parameters, signal);

/**
 * Yield the pages of a list.
 *
 * @param {string} action
 * @param {Record<string, unknown>} parameters
 * @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<any>}
 */
export async function* pagesOf(action, parameters, signal) {
  for (let marker; ;) {
    const page = await iam(action, { ...parameters, ...(marker ? { Marker: marker } : {}) }, signal);
    yield page;
    if (!page.IsTruncated) return;
    marker = page.Marker;
  }
}

/**
 * Return a whole list.
 *
 * @template T
 * @param {string} action
 * @param {string} member that the answer holds the rows in
 * @param {Record<string, unknown>} [parameters]
 * @param {AbortSignal} [signal]
 * @returns {Promise<T[]>}
 */
export async function listAll(action, member, parameters = {}, signal) {
  /** @type {T[]} */
  const rows = [];
  for await (const page of pagesOf(action, parameters, signal)) rows.push(...(page[member] ?? []));
  return rows;
}

const QUESTIONS_MAX = 100;

/**
 * Return whether the caller may send each of these IAM requests.
 *
 * @param {Question[]} all
 * @param {AbortSignal} [signal]
 */
export async function mayIam(all, signal) {
  /** @type {boolean[]} */
  const answers = [];
  for (let at = 0; at < all.length; at += QUESTIONS_MAX) {
    const questions = all.slice(at, at + QUESTIONS_MAX).map(([action, parameters]) => ({ action, parameters }));
    answers.push(.../** @type {Api.IamAnswers} */ (await ask("POST", "api/v1/may-iam", { questions }, signal)).answers);
  }
  return answers;
}

/**
 * @param {Api.KeysAsked} query
 * @param {AbortSignal} [signal]
 */
export const listKeys = ({ is_all: isAll, ...query }, signal) =>
  /** @type {Promise<Api.ShownKeys>} */ (
    ask("GET", `api/v1/access-keys?${asked({ ...query, is_all: isAll ? "true" : "" })}`, undefined, signal)
  );

/**
 * @param {string} user empty for the caller
 * @param {AbortSignal} [signal]
 */
export const readKeyOptions = (user, signal) =>
  /** @type {Promise<Api.KeyOptions>} */ (ask("GET", `api/v1/access-keys/options?${asked({ user })}`, undefined, signal));

/** @param {Api.NewServiceAccount} wanted */
export const createServiceAccount = (wanted) =>
  /** @type {Promise<Api.NewCredentials>} */ (ask("POST", "api/v1/service-accounts", wanted));

/** @param {Api.ServiceAccountChange} change */
export const changeServiceAccount = (change) => ask("PUT", "api/v1/service-accounts", change);

/** @param {string} key */
export const deleteServiceAccount = (key) => ask("DELETE", `api/v1/service-accounts?${asked({ access_key: key })}`);

/** @param {Api.PasswordChange} change */
export const changePassword = (change) => ask("PUT", "api/v1/password", change);

/**
 * @param {string} bucket
 * @param {AbortSignal} [signal]
 */
export const readBucketPermissions = (bucket, signal) =>
  /** @type {Promise<Api.BucketPermissions>} */ (ask("GET", `api/v1/bucket-permissions?${asked({ bucket })}`, undefined, signal));

/** The start of the ARN of a built-in policy. An account's own policy may have the same name as a built-in one. */
export const BUILT_IN = "arn:aws:iam::aws:policy/";

/** @param {AbortSignal} [signal] */
export const listPolicies = (signal) =>
  /** @type {Promise<ManagedPolicy[]>} */ (listAll("ListPolicies", "Policies", { MaxItems: 1000 }, signal));

/**
 * Return the text in force of a managed policy.
 *
 * @param {string} PolicyArn
 * @param {AbortSignal} [signal]
 */
export async function readManagedPolicy(PolicyArn, signal) {
  const { Policy } = await iam("GetPolicy", { PolicyArn }, signal);
  const { PolicyVersion } = await iam("GetPolicyVersion", { PolicyArn, VersionId: Policy.DefaultVersionId }, signal);
  return documentOf(PolicyVersion.Document);
}

/**
 * Return the text of a document, which AWS's answers have encoded as in an address.
 *
 * @param {string} text
 */
export const documentOf = (text) => (text.startsWith("%") ? decodeURIComponent(text) : text);

/**
 * Would a user be allowed to do something, and by what?
 *
 * @param {string} user ARN
 * @param {string} action
 * @param {string} resource ARN
 * @returns {Promise<Verdict>}
 */
export async function judge(user, action, resource) {
  const question = { PolicySourceArn: user, ActionNames: [action], ResourceArns: [resource] };
  return (await iam("SimulatePrincipalPolicy", question)).EvaluationResults[0];
}

/**
 * Return the requests that delete a user or a group. IAM deletes neither while it has keys, policies or memberships.
 *
 * @param {"User" | "Group"} kind
 * @param {string} name
 * @returns {Promise<Question[]>}
 */
async function deletionOf(kind, name) {
  const holder = { [`${kind}Name`]: name };
  /** @type {(list: string, member: string, action: string, key: string) => Promise<Question[]>} */
  const steps = async (list, member, action, key) =>
    (await listAll(list, member, holder)).map((row) => [action, { ...holder, [key]: typeof row === "string" ? row : row[key] }]);
  const found = await Promise.all([
    kind === "User" ? steps("ListAccessKeys", "AccessKeyMetadata", "DeleteAccessKey", "AccessKeyId") : [],
    kind === "User"
      ? steps("ListGroupsForUser", "Groups", "RemoveUserFromGroup", "GroupName")
      : steps("GetGroup", "Users", "RemoveUserFromGroup", "UserName"),
    steps(`ListAttached${kind}Policies`, "AttachedPolicies", `Detach${kind}Policy`, "PolicyArn"),
    steps(`List${kind}Policies`, "PolicyNames", `Delete${kind}Policy`, "PolicyName"),
  ]);
  return [...found.flat(), [`Delete${kind}`, holder]];
}

/**
 * Tell whether the caller may send every request that deletes a user or a group.
 *
 * @param {"User" | "Group"} kind
 * @param {string} name
 */
export const mayDeleteHolder = async (kind, name) => (await mayIam(await deletionOf(kind, name))).every(Boolean);

/**
 * Delete a user or a group. Nothing is changed unless every step is allowed.
 *
 * @param {"User" | "Group"} kind
 * @param {string} name
 */
export async function deleteHolder(kind, name) {
  const steps = await deletionOf(kind, name);
  const denied = steps[(await mayIam(steps)).indexOf(false)];
  if (denied) throw new RequestError("AccessDenied", `iam:${denied[0]}`);
  for (const [action, parameters] of steps) await iam(action, parameters);
}
