// A user's page: access keys, permissions, groups and the policy simulator. Each section needs only its own permissions.

import { iam } from "../../iam.js";
import { Name } from "../../parts/name.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { AccessKeys } from "../access_keys/key_table.js";
import { AccessTest } from "../policies/policy_simulator.js";
import { holderPage } from "./details_layout.js";
import { useMay } from "../common/iam_permission_checks.js";
import { GroupsOf } from "./group_membership.js";
import { RightsSection } from "../policies/attached_policies.js";

/** @typedef {import("../../iam.js").User} User */

/** @param {{place: import("../../router.js").Place}} props */
export function Page({ place: { bucket: name, query } }) {
  const loaded = useLoaded(
    async (signal) => /** @type {User} */ ((await iam("GetUser", { UserName: name }, signal)).User),
    [name],
  );
  const [maySimulate] = useMay([["SimulatePrincipalPolicy", { PolicySourceArn: `user/${name}` }]]);
  return holderPage({ kind: "User", name, loaded }, ({ Arn: arn, UserName: user, PermissionsBoundary: boundary }) => [
    h("section", null, h("h2", null, t("keys")), h(AccessKeys, { user, name: user, none: t("key.none"), key: user })),
    h(
      RightsSection,
      { kind: "User", name },
      boundary &&
        h("p", { class: "note" }, t("rights.boundary"), " ", h(Name, null, boundary.PermissionsBoundaryArn.replace(/.*\//, ""))),
    ),
    h(GroupsOf, { user: name }),
    maySimulate &&
      h("section", null, h("h2", null, t("test")), h(AccessTest, { user: arn, action: query.action, resource: query.resource })),
  ]);
}
