// The rights of a user or a group: each policy in sentences, with the way to take it away and to give more.

import { visible } from "../../format.js";
import { BUILT_IN, documentOf, iam, listAll, readManagedPolicy } from "../../iam.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Name } from "../../parts/name.js";
import { showCurrent } from "../../parts/page.js";
import { h, useState } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { useSession } from "../../state/session.js";
import { language, t } from "../../texts.js";
import { useMay } from "../common/iam_permission_checks.js";
import { actor } from "../identities/group_membership.js";
import { allow, needsBucket, readGrantable, RightsFields } from "../identities/new_user.js";
import { Sentences } from "./policy_text.js";
import { Unsupported, usePolicyWarnings } from "./policy_warnings.js";

/** @typedef {"User" | "Group"} Kind as the names of actions have it */
/** @typedef {{name: string, arn?: string, document: string}} Right */
/** @typedef {(action: () => Promise<unknown>, done: string) => Promise<void>} Act */

/**
 * @param {Kind} kind
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Right[]>}
 */
async function readRights(kind, name, signal) {
  const holder = { [`${kind}Name`]: name };
  const [attached, inline] = await Promise.all([
    /** @type {Promise<import("../../iam.js").Attached[]>} */ (
      listAll(`ListAttached${kind}Policies`, "AttachedPolicies", holder, signal)
    ),
    /** @type {Promise<string[]>} */ (listAll(`List${kind}Policies`, "PolicyNames", holder, signal)),
  ]);
  const managed = attached.map(async ({ PolicyName, PolicyArn }) => ({
    name: PolicyName,
    arn: PolicyArn,
    document: await readManagedPolicy(PolicyArn, signal),
  }));
  const own = inline.map(async (PolicyName) => {
    const { PolicyDocument } = await iam(`Get${kind}Policy`, { ...holder, PolicyName }, signal);
    return { name: PolicyName, document: documentOf(PolicyDocument) };
  });
  return Promise.all([...managed, ...own]);
}

/**
 * A built-in, a custom and an inline policy can all have the same name.
 *
 * @param {Right} right
 */
const originOf = ({ arn }) => t(!arn ? "policy.inline" : arn.startsWith(BUILT_IN) ? "policy.ready" : "policy.custom");

/** @param {{kind: Kind, name: string, children?: import("../../preact.js").ComponentChildren}} props `children` are notes */
export function RightsSection({ kind, name, children }) {
  const loaded = useLoaded((signal) => readRights(kind, name, signal), [kind, name]);
  return h(
    "section",
    null,
    h("h2", null, t("rights")),
    showCurrent(loaded, (rights) => [children, h(Rights, { kind, name, rights, reload: loaded.reload })]),
  );
}

/** @param {{kind: Kind, name: string, rights: Right[], reload: () => Promise<void>}} props */
function Rights({ kind, name, rights, reload }) {
  const holder = { [`${kind}Name`]: name };
  const { data: grantable } = useLoaded((signal) => readGrantable(kind, name, signal), [kind, name, language.get()]);
  const { data: warnings = [] } = usePolicyWarnings(rights);
  const arnStart = `arn:aws:iam::${useSession()?.user?.account_id}:${kind.toLowerCase()}/`;
  const isHolder = (/** @type {string} */ arn) =>
    arn.startsWith(arnStart) && arn.toLowerCase().endsWith(`/${name.toLowerCase()}`);
  const partsOf = (/** @type {Right} */ right) =>
    warnings.find(({ arn, policy_name: inline }) => (right.arn ? arn === right.arn : inline === right.name && isHolder(arn)))
      ?.unsupported;
  /** @type {import("../../iam.js").Question[]} */
  const removals = rights.map(({ name: PolicyName, arn }) =>
    arn ? [`Detach${kind}Policy`, { ...holder, PolicyArn: arn }] : [`Delete${kind}Policy`, { ...holder, PolicyName }],
  );
  const mayRemove = useMay(removals);
  const add = () => grantable && openDialog((close) => h(AddRights, { kind, name, grantable, existing: rights, close, reload }));
  return [
    rights.length === 0 && h("p", null, t(kind === "User" ? "rights.nothing" : "rights.nothing-group")),
    rights.map((right, at) =>
      h(
        "div",
        { class: "right", key: right.arn ?? right.name },
        h(
          "div",
          null,
          h("p", null, h("strong", null, h(Name, null, right.name)), " ", h("span", { class: "state" }, originOf(right))),
          h(Sentences, { policy: JSON.parse(right.document) }),
          h(Unsupported, { parts: partsOf(right) }),
        ),
        mayRemove[at] &&
          h(Button, {
            kind: "quiet",
            icon: "close",
            label: t("rights.remove", { name: visible(right.name) }),
            onClick: () => void actor(reload)(() => iam(...removals[at]), t("rights.removed")),
          }),
      ),
    ),
    Boolean(grantable?.options.length) && h(Button, { icon: "plus", onClick: add }, t("rights.add")),
  ];
}

/**
 * @param {{kind: Kind, name: string, grantable: import("../identities/new_user.js").Grantable, existing: Right[],
 *   close: () => void, reload: () => Promise<void>}} props
 */
function AddRights({ kind, name, grantable, existing, close, reload }) {
  const [rights, setRights] = useState(grantable.options[0][0]);
  const [bucket, setBucket] = useState("");
  const run = async () => {
    const inline = existing.filter(({ arn }) => !arn);
    await allow(kind, name, rights, bucket.trim(), inline);
    await reload();
  };
  return h(
    Dialog,
    { title: t("rights.add"), action: t("save"), close, run, isReady: !needsBucket(rights) || Boolean(bucket.trim()) },
    h(RightsFields, { ...grantable, rights, setRights, bucket, setBucket }),
  );
}
