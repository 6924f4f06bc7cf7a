// Policies that many users can share: what they say, who has them, and new ones.

import { quoted } from "../../format.js";
import { BUILT_IN, iam, listAll, listPolicies, mayIam, readBucketPermissions, readManagedPolicy } from "../../iam.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Field } from "../../parts/field.js";
import { Menu } from "../../parts/menu.js";
import { Name } from "../../parts/name.js";
import { Heading, showLoaded } from "../../parts/page.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { RequestError } from "../../request.js";
import { href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { may } from "../../state/session.js";
import { t } from "../../texts.js";
import { useMay } from "../common/iam_permission_checks.js";
import { PolicyEditor, Sentences } from "./policy_text.js";
import { PolicyWarnings, Unsupported, usePolicyWarnings } from "./policy_warnings.js";

/** @typedef {import("../../iam.js").ManagedPolicy} ManagedPolicy */
/** @typedef {{users: string[], groups: string[], roles: string[]}} HolderNames */
/** @typedef {{VersionId: string, IsDefaultVersion: boolean}} Version */

const VERSIONS_MAX = 5;

/**
 * @param {string} PolicyArn
 * @param {AbortSignal} [signal]
 * @returns {Promise<HolderNames>}
 */
async function readHolders(PolicyArn, signal) {
  const names = async (/** @type {string} */ kind) => {
    const rows = await listAll("ListEntitiesForPolicy", `Policy${kind}s`, { PolicyArn, EntityFilter: kind }, signal);
    return rows.map((row) => /** @type {Record<string, string>} */ (row)[`${kind}Name`]);
  };
  const [users, groups, roles] = await Promise.all(["User", "Group", "Role"].map(names));
  return { users, groups, roles };
}

/** @param {string} PolicyArn */
const oldVersions = async (PolicyArn) =>
  /** @type {Version[]} */ (await listAll("ListPolicyVersions", "Versions", { PolicyArn })).filter(
    (one) => !one.IsDefaultVersion,
  );

/**
 * Make a text the default version. The oldest version is deleted only once the server has accepted the text itself.
 *
 * @param {string} PolicyArn
 * @param {string} PolicyDocument
 */
async function saveVersion(PolicyArn, PolicyDocument) {
  const create = () => iam("CreatePolicyVersion", { PolicyArn, PolicyDocument, SetAsDefault: true });
  try {
    await create();
  } catch (error) {
    if (!(error instanceof RequestError) || error.code !== "LimitExceeded" || error.message.includes("PolicySize")) throw error;
    const old = await oldVersions(PolicyArn);
    if (old.length + 1 < VERSIONS_MAX) throw error;
    await iam("DeletePolicyVersion", { PolicyArn, VersionId: old[old.length - 1].VersionId });
    await create();
  }
}

export function Page() {
  const loaded = useLoaded(listPolicies, []);
  const warnings = usePolicyWarnings(loaded.data);
  const partsOf = (/** @type {ManagedPolicy} */ { Arn }) => warnings.data?.find(({ arn }) => arn === Arn)?.unsupported;
  const own = (loaded.data ?? []).map(({ Arn }) => Arn).filter((arn) => !arn.startsWith(BUILT_IN));
  const mayEdit = useMay(own.map((PolicyArn) => ["CreatePolicyVersion", { PolicyArn }]));
  const mayDelete = useMay(own.map((PolicyArn) => ["DeletePolicy", { PolicyArn }]));
  const rightsOn = (/** @type {ManagedPolicy} */ { Arn }) => ({
    mayEdit: mayEdit[own.indexOf(Arn)],
    mayDelete: mayDelete[own.indexOf(Arn)],
  });
  const create = async () => {
    const { write: example } = await readBucketPermissions("photos").catch(() => ({ write: "" }));
    openDialog((close) => h(CreatePolicy, { example, close, reload: loaded.reload }));
  };
  return h(
    "div",
    { class: "page" },
    h(
      Heading,
      { title: t("nav.policies"), name: t("nav.policies"), about: t("policies.about") },
      may("iam:CreatePolicy") && h(Button, { kind: "main", icon: "plus", onClick: () => void create() }, t("policy.create")),
    ),
    h(PolicyWarnings, { loaded: warnings }),
    showLoaded(loaded, (policies) =>
      h(
        "ul",
        { class: "lines policies" },
        policies.map((policy) =>
          h(Row, { policy, ...rightsOn(policy), unsupported: partsOf(policy), reload: loaded.reload, key: policy.Arn }),
        ),
      ),
    ),
  );
}

/**
 * @param {{policy: ManagedPolicy, unsupported?: string[], mayEdit?: boolean, mayDelete?: boolean,
 *   reload: () => Promise<void>}} props
 */
function Row({ policy, unsupported, mayEdit, mayDelete, reload }) {
  const { PolicyName: name, Arn, AttachmentCount: count = 0, PermissionsBoundaryUsageCount: boundaries = 0 } = policy;
  const isDeletable = mayDelete && !count && !boundaries;
  const isOurs = Arn.startsWith(BUILT_IN);
  const show = () => openDialog((close) => h(Details, { policy, unsupported, close, reload }));
  const remove = () =>
    openDialog((close) =>
      h(
        Dialog,
        {
          title: t("policy.delete.title", { name: quoted(name) }),
          action: t("delete"),
          isDanger: true,
          close,
          run: () => deletePolicy(policy).then(reload),
        },
        h("p", null, t("policy.delete.about")),
      ),
    );
  return h(
    "li",
    null,
    h(
      "div",
      null,
      h("button", { type: "button", class: "row-link plain-link", onClick: show }, h(Name, null, name)),
      h("span", { class: "state" }, t(isOurs ? "policy.ready" : "policy.custom")),
      unsupported && h("span", { class: "state warn" }, t("unsupported.badge")),
      h("span", { class: "quiet" }, t("policy.uses", { count })),
    ),
    (mayEdit || isDeletable) &&
      h(Menu, {
        label: t("actions-for", { name }),
        actions: [
          mayEdit && { text: t("policy.edit"), icon: "policy", run: show },
          isDeletable && { text: `${t("delete")}…`, icon: "trash", isDanger: true, run: remove },
        ],
      }),
  );
}

/**
 * Delete a policy with its old versions; IAM refuses while somebody has it.
 *
 * @param {ManagedPolicy} policy
 */
async function deletePolicy({ Arn: PolicyArn, PolicyName }) {
  const { Policy } = await iam("GetPolicy", { PolicyArn });
  // A policy in use keeps its versions, because deleting it will fail.
  if (!Policy.AttachmentCount && !Policy.PermissionsBoundaryUsageCount)
    for (const { VersionId } of await oldVersions(PolicyArn)) await iam("DeletePolicyVersion", { PolicyArn, VersionId });
  await iam("DeletePolicy", { PolicyArn });
  say(t("policy.deleted", { name: quoted(PolicyName) }));
}

/** @param {{policy: ManagedPolicy, unsupported?: string[], close: () => void, reload: () => Promise<void>}} props */
function Details({ policy, unsupported, close, reload }) {
  const { Arn: arn, PolicyName: name, AttachmentCount: count = 0, PermissionsBoundaryUsageCount: boundaries = 0 } = policy;
  const read = (/** @type {AbortSignal} */ signal) =>
    Promise.all([
      readManagedPolicy(arn, signal),
      readHolders(arn, signal).catch(() => undefined),
      mayIam([["CreatePolicyVersion", { PolicyArn: arn }]], signal),
    ]);
  const loaded = useLoaded(read, [arn]);
  const save = async (/** @type {string} */ text) => {
    await saveVersion(arn, text);
    say(t("policy.saved"));
    await reload();
  };
  if (!loaded.data)
    return h(
      Dialog,
      { title: name, close, isWide: true },
      showLoaded(loaded, () => null),
    );
  const [text, holders, [mayEdit]] = loaded.data;
  const who = holders && h(Holders, { ...holders, count, boundaries, close });
  if (mayEdit && !arn.startsWith(BUILT_IN))
    return h(PolicyEditor, { title: name, text, close, save, key: "editor" }, who, h(Unsupported, { parts: unsupported }));
  return h(
    Dialog,
    { title: name, close, isWide: true },
    who,
    h(Sentences, { policy: JSON.parse(text) }),
    h(Unsupported, { parts: unsupported }),
  );
}

/** @param {HolderNames & {count: number, boundaries: number, close: () => void}} props `count` includes LDAP users and groups */
function Holders({ users, groups, roles, count, boundaries, close }) {
  const ldap = count - users.length - groups.length - roles.length;
  if (!count && !boundaries) return h("p", { class: "quiet" }, t("policy.nobody"));
  return h(
    "p",
    null,
    t("policy.holders"),
    " ",
    users.map((name) => [h("a", { href: href("person", name), onClick: close, key: name }, h(Name, null, name)), " "]),
    groups.map((name) => `${t("policy.group", { name: quoted(name) })} `),
    roles.map((name) => `${t("policy.role", { name: quoted(name) })} `),
    ldap > 0 && `${t("policy.ldap", { count: ldap })} `,
    boundaries > 0 && t("policy.boundaries", { count: boundaries }),
  );
}

/** @param {{example: string, close: () => void, reload: () => Promise<void>}} props */
function CreatePolicy({ example, close, reload }) {
  const [name, setName] = useState("");
  const save = async (/** @type {string} */ text) => {
    await iam("CreatePolicy", { PolicyName: name, PolicyDocument: text });
    await reload();
  };
  return h(
    PolicyEditor,
    { title: t("policy.create"), text: example, isNew: true, close, save },
    h(Field, { label: t("name"), value: name, onInput: setName, autofocus: true, required: true }),
  );
}
