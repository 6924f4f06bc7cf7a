// Lifecycle configurations: reading, saving, the parts of a rule, and the dry run. Rules stay XML trees throughout.

import { childOf, isEqual, node, readDocument, textOf, toXml, writeDocument } from "./documents.js";
import { ask } from "./request.js";
import { address } from "./s3.js";
import { t } from "./texts.js";

/** @typedef {import("./documents.js").Node} Node */
/** @typedef {{rules: Node[], minimumSize?: string}} Configuration */
/** @typedef {{prefix: string, tags: [string, string][], larger: string, smaller: string, unknown: Node[]}} Filter */
/** @typedef {keyof typeof NEW_ACTIONS} ActionKind */

const MINIMUM_SIZE = "x-amz-transition-default-minimum-object-size";
const NOT_ACTIONS = ["ID", "Status", "Filter", "Prefix"];
const CONDITIONS = ["Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"];
const EXAMPLES_MAX = 5;

/** The element that the editor adds for each kind of action. The user has to enter the number of days. */
export const NEW_ACTIONS = {
  expire: node("Expiration", [node("Days")]),
  transition: node("Transition", [node("Days"), node("StorageClass", "STANDARD_IA")]),
  "expire-noncurrent": node("NoncurrentVersionExpiration", [node("NoncurrentDays")]),
  "transition-noncurrent": node("NoncurrentVersionTransition", [node("NoncurrentDays"), node("StorageClass", "STANDARD_IA")]),
  markers: node("Expiration", [node("ExpiredObjectDeleteMarker", "true")]),
  uploads: node("AbortIncompleteMultipartUpload", [node("DaysAfterInitiation")]),
};
export const ACTION_KINDS = /** @type {ActionKind[]} */ (Object.keys(NEW_ACTIONS));

/** @param {string} bucket */
const subresource = (bucket) => address(bucket, "", { lifecycle: "" });

/** @param {Configuration} configuration */
const rootOf = ({ rules }) => node("LifecycleConfiguration", rules);

/**
 * @param {string} bucket
 * @param {AbortSignal} [signal]
 * @returns {Promise<Configuration>}
 */
export async function readLifecycle(bucket, signal) {
  const how = { needs: "s3:GetLifecycleConfiguration", absent: "NoSuchLifecycleConfiguration", signal };
  const { root, response } = await readDocument(subresource(bucket), how);
  return { rules: root?.children ?? [], minimumSize: response?.getResponseHeader(MINIMUM_SIZE) ?? undefined };
}

/**
 * Replace the rules. S3 can only replace all of them, so this fails if they were changed after `loaded` was read.
 *
 * @param {string} bucket
 * @param {Configuration} loaded
 * @param {Node[]} rules
 */
export async function writeLifecycle(bucket, loaded, rules) {
  if (!isEqual(await readLifecycle(bucket), loaded)) throw new Error(t("lifecycle.changed"));
  const headers = loaded.minimumSize ? { [MINIMUM_SIZE]: loaded.minimumSize } : undefined;
  const root = rules.length ? rootOf({ rules }) : undefined;
  await writeDocument(subresource(bucket), root, { needs: "s3:PutLifecycleConfiguration", headers });
}

/** @param {Node} rule */
export const isEnabled = (rule) => textOf(rule, "Status") === "Enabled";

/** @param {Node} rule */
export const actionsOf = (rule) => rule.children.filter(({ name }) => !NOT_ACTIONS.includes(name));

/**
 * @param {Node} rule
 * @param {Node[]} actions
 */
export const withActions = (rule, actions) =>
  node(rule.name, [...rule.children.filter(({ name }) => NOT_ACTIONS.includes(name)), ...actions]);

/**
 * Return the kind of an action, or undefined if the editor has no form for it.
 *
 * @param {Node} action
 */
export function kindOf(action) {
  if (action.name !== "Expiration") return ACTION_KINDS.find((kind) => NEW_ACTIONS[kind].name === action.name);
  if (childOf(action, "Days") || childOf(action, "Date")) return "expire";
  return textOf(action, "ExpiredObjectDeleteMarker") === "true" ? "markers" : undefined;
}

/**
 * Return the element of an action that says when it is due: a number of days or a date.
 *
 * @param {Node} action
 */
export const timeOf = (action) =>
  action.children.find(({ name }) => ["Days", "Date", "NoncurrentDays", "DaysAfterInitiation"].includes(name));

/**
 * @param {Node} rule
 * @returns {Filter}
 */
export function filterOf(rule) {
  const filter = childOf(rule, "Filter");
  const conditions = childOf(filter, "And") ?? filter;
  const all = conditions?.children ?? [];
  return {
    prefix: textOf(conditions ?? rule, "Prefix"),
    tags: all.filter(({ name }) => name === "Tag").map((tag) => [textOf(tag, "Key"), textOf(tag, "Value")]),
    larger: textOf(conditions, "ObjectSizeGreaterThan"),
    smaller: textOf(conditions, "ObjectSizeLessThan"),
    unknown: all.filter(({ name }) => !CONDITIONS.includes(name)),
  };
}

/**
 * Return a rule with another filter. A rule keeps its legacy `Prefix` element as long as S3 allows that form.
 *
 * @param {Node} rule
 * @param {Filter} filter
 */
export function withFilter(rule, filter) {
  const { prefix, tags, larger, smaller, unknown } = filter;
  const others = [
    ...tags.map(([key, value]) => node("Tag", [node("Key", key), node("Value", value)])),
    ...(larger ? [node("ObjectSizeGreaterThan", larger)] : []),
    ...(smaller ? [node("ObjectSizeLessThan", smaller)] : []),
    ...unknown,
  ];
  const hasFilter = childOf(rule, "Filter") !== undefined;
  if (hasFilter && isEqual(filter, filterOf(rule))) return rule;
  const isLegacy = !hasFilter && !others.length && !rule.children.some((action) => childOf(action, "NewerNoncurrentVersions"));
  const conditions = prefix ? [node("Prefix", prefix), ...others] : others;
  const next = isLegacy ? node("Prefix", prefix) : node("Filter", conditions.length > 1 ? [node("And", conditions)] : conditions);
  return node(rule.name, [next, ...rule.children.filter(({ name }) => name !== "Filter" && name !== "Prefix")]);
}

/**
 * Evaluate rules without applying them. Yields the totals so far after each page; `next` is null in the last.
 *
 * @param {string} bucket
 * @param {Configuration | undefined} unsaved omit it for the saved rules
 * @param {string | undefined} at a date; omit it for now
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<Api.LifecyclePreview>}
 */
export async function* dryRun(bucket, unsaved, at, signal) {
  const rules = unsaved && toXml(rootOf(unsaved));
  const request = { bucket, rules, minimum_size: unsaved?.minimumSize, at, samples: EXAMPLES_MAX };
  /** @type {Map<string, Api.LifecycleResult>} */
  const totals = new Map();
  let scanned = 0;
  for (let after = /** @type {string | null} */ (""); after !== null; ) {
    const response = ask("POST", "api/v1/lifecycle-preview", { ...request, after }, signal);
    const page = /** @type {Api.LifecyclePreview} */ (await response);
    for (const effect of page.results) {
      const id = JSON.stringify([effect.rule_id, effect.action, effect.storage_class]);
      const { count = 0, bytes = 0, samples = [] } = totals.get(id) ?? {};
      const examples = [...samples, ...effect.samples].slice(0, EXAMPLES_MAX);
      totals.set(id, { ...effect, count: count + effect.count, bytes: bytes + effect.bytes, samples: examples });
    }
    scanned += page.scanned;
    after = page.next;
    yield { ...page, scanned, results: [...totals.values()] };
  }
}
