// Users, keys and policies: actions of IAM with AWS's own names.

import { ask } from "./request.js";

/** @typedef {{UserName: string, Arn: string, CreateDate: string}} User */
/** @typedef {{AccessKeyId: string, Status: "Active" | "Inactive", CreateDate: string, Expiration?: string}} Key */
/** @typedef {{AccessKeyId: string, SecretAccessKey: string}} NewKey */
/** @typedef {{PolicyName: string, PolicyArn: string}} Attached */
/**
 * @typedef {{PolicyName: string, Arn: string, DefaultVersionId: string, AttachmentCount?: number,
 *   UpdateDate?: string}} ManagedPolicy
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
 * Return a whole list, page by page.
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
  for (let marker; ;) {
    const page = await iam(action, { ...parameters, ...(marker ? { Marker: marker } : {}) }, signal);
    rows.push(...(page[member] ?? []));
    if (!page.IsTruncated) return rows;
    marker = page.Marker;
  }
}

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
 * Delete a user with everything that hangs on him; IAM refuses to while there is any of it.
 *
 * @param {string} name
 */
export async function deleteUser(name) {
  const user = { UserName: name };
  for (const { AccessKeyId } of await listAll("ListAccessKeys", "AccessKeyMetadata", user))
    await iam("DeleteAccessKey", { ...user, AccessKeyId });
  for (const { PolicyArn } of await listAll("ListAttachedUserPolicies", "AttachedPolicies", user))
    await iam("DetachUserPolicy", { ...user, PolicyArn });
  for (const PolicyName of await listAll("ListUserPolicies", "PolicyNames", user))
    await iam("DeleteUserPolicy", { ...user, PolicyName });
  for (const { GroupName } of await listAll("ListGroupsForUser", "Groups", user))
    await iam("RemoveUserFromGroup", { ...user, GroupName });
  await iam("DeleteUser", user);
}

/**
 * Delete a group with its rights. Its members stay.
 *
 * @param {string} name
 */
export async function deleteGroup(name) {
  const group = { GroupName: name };
  for (const { UserName } of await listAll("GetGroup", "Users", group)) await iam("RemoveUserFromGroup", { ...group, UserName });
  for (const { PolicyArn } of await listAll("ListAttachedGroupPolicies", "AttachedPolicies", group))
    await iam("DetachGroupPolicy", { ...group, PolicyArn });
  for (const PolicyName of await listAll("ListGroupPolicies", "PolicyNames", group))
    await iam("DeleteGroupPolicy", { ...group, PolicyName });
  await iam("DeleteGroup", group);
}
