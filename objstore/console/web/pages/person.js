// A user's page: access keys, permissions, groups and the policy simulator.

import { iam, listAll } from "../iam.js";
import { h } from "../preact.js";
import { useLoaded } from "../state/loading.js";
import { t } from "../texts.js";
import { AccessKeys } from "./access_keys.js";
import { AccessTest } from "./access_test.js";
import { holderPage } from "./holder.js";
import { actor, GroupsOf } from "./membership.js";
import { readRights, RightsSection } from "./rights.js";

/** @typedef {import("../iam.js").Key} Key */

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
async function load(name, signal) {
  const user = { UserName: name };
  const [{ User }, keys, groups, rights] = await Promise.all([
    iam("GetUser", user, signal),
    /** @type {Promise<Key[]>} */ (listAll("ListAccessKeys", "AccessKeyMetadata", user, signal)),
    /** @type {Promise<import("./groups.js").Group[]>} */ (listAll("ListGroupsForUser", "Groups", user, signal)),
    readRights("User", name, signal),
  ]);
  return {
    arn: /** @type {string} */ (User.Arn),
    keys,
    groups: groups.map(({ GroupName }) => GroupName),
    rights,
  };
}

/** @param {{place: import("../router.js").Place}} props */
export function Page({ place: { bucket: name, query } }) {
  const loaded = useLoaded((signal) => load(name, signal), [name]);
  const act = actor(loaded.reload);
  return holderPage({ kind: "User", name, loaded }, ({ arn, keys, groups, rights }) => [
    h(
      "section",
      null,
      h("h2", null, t("keys")),
      h(AccessKeys, { owner: { UserName: name }, name, keys, none: t("key.none"), reload: loaded.reload }),
    ),
    h(RightsSection, { kind: "User", name, rights, act, reload: loaded.reload }),
    h(GroupsOf, { user: name, groups, act }),
    h("section", null, h("h2", null, t("test")), h(AccessTest, { user: arn, action: query.action, resource: query.resource })),
  ]);
}
