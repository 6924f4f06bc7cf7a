// The website, logging, inventory, notification and replication configurations of a bucket, as XML trees.

import { childrenOf, isEqual, node, readDocument, textOf, writeDocument } from "./documents.js";
import { address } from "./s3.js";
import { t } from "./texts.js";

/** @typedef {import("./documents.js").Node} Node */
/** @typedef {keyof typeof KINDS} Kind */

/**
 * By subresource: the root element, the permission without its `s3:Get` or `s3:Put`, and the error code for "not configured".
 * A kind without such a code has no DELETE: an empty document turns it off.
 */
const KINDS = {
  website: ["WebsiteConfiguration", "BucketWebsite", "NoSuchWebsiteConfiguration"],
  logging: ["BucketLoggingStatus", "BucketLogging"],
  notification: ["NotificationConfiguration", "BucketNotification"],
  replication: ["ReplicationConfiguration", "ReplicationConfiguration", "ReplicationConfigurationNotFoundError"],
};

/**
 * Return the root of a configuration, which has no children if the bucket has none.
 *
 * @param {string} bucket
 * @param {Kind} kind
 * @param {AbortSignal} [signal]
 */
export async function readConfiguration(bucket, kind, signal) {
  const [name, permission, absent] = KINDS[kind];
  const { root } = await readDocument(address(bucket, "", { [kind]: "" }), { needs: `s3:Get${permission}`, absent, signal });
  return node(name, root?.children);
}

/**
 * Replace a configuration, or remove it if `children` is empty. This fails if it was changed after `loaded` was read.
 *
 * @param {string} bucket
 * @param {Kind} kind
 * @param {Node} loaded
 * @param {Node[]} children
 */
export async function writeConfiguration(bucket, kind, loaded, children) {
  const [name, permission, absent] = KINDS[kind];
  if (!isEqual(await readConfiguration(bucket, kind), loaded)) throw new Error(t("configuration.changed"));
  const root = children.length || !absent ? node(name, children) : undefined;
  const needs = !root && kind === "website" ? "s3:DeleteBucketWebsite" : `s3:Put${permission}`;
  await writeDocument(address(bucket, "", { [kind]: "" }), root, { needs });
}

/**
 * @param {string} bucket
 * @param {AbortSignal} [signal]
 */
export async function listInventories(bucket, signal) {
  /** @type {Node[]} */
  const found = [];
  let token;
  do {
    const path = address(bucket, "", { inventory: "", "continuation-token": token });
    const { root } = await readDocument(path, { needs: "s3:GetInventoryConfiguration", signal });
    found.push(...childrenOf(root, "InventoryConfiguration"));
    token = textOf(root, "NextContinuationToken");
  } while (token);
  return found;
}

/**
 * Create, replace or delete one inventory configuration. This fails if the stored one with that ID is not `loaded`.
 *
 * @param {string} bucket
 * @param {Node | undefined} loaded
 * @param {Node | undefined} next
 */
export async function writeInventory(bucket, loaded, next) {
  const id = textOf(loaded ?? next, "Id");
  const stored = (await listInventories(bucket)).find((one) => textOf(one, "Id") === id);
  if (!isEqual(stored, loaded)) throw new Error(t(loaded ? "configuration.changed" : "inventory.exists"));
  await writeDocument(address(bucket, "", { inventory: "", id }), next, { needs: "s3:PutInventoryConfiguration" });
}
