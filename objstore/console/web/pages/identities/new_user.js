// A new user with rights and a key, in one go.

import { quoted } from "../../format.js";
import { BUILT_IN, deleteHolder, iam, listPolicies, mayIam } from "../../iam.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { explain } from "../../parts/failure.js";
import { Choice, Field } from "../../parts/field.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { RequestError } from "../../request.js";
import { useLoaded } from "../../state/loading.js";
import { may } from "../../state/session.js";
import { t } from "../../texts.js";
import { BucketField, permissionsOn } from "../common/bucket_field.js";
import { useMay } from "../common/iam_permission_checks.js";
import { NewKey } from "../access_keys/new_key.js";

/** @typedef {"read" | "write" | "read-bucket" | "write-bucket" | "own-keys" | "admin" | "none"} Preset */
/** @typedef {Preset | `arn:${string}`} Rights a preset, or the ARN of a managed policy */

/** @type {Partial<Record<Rights, string>>} */
const READY_MADE = { read: "AmazonS3ReadOnlyAccess", write: "AmazonS3FullAccess", admin: "AdministratorAccess" };

/** Lets each user manage their own access keys. The second resource matches users that have a path. */
const OWN_KEYS_POLICY = {
  Version: "2012-10-17",
  Statement: [
    {
      Effect: "Allow",
      Action: ["iam:ListAccessKeys", "iam:CreateAccessKey", "iam:UpdateAccessKey", "iam:DeleteAccessKey"],
      Resource: ["arn:aws:iam::*:user/${aws:username}", "arn:aws:iam::*:user/*/${aws:username}"],
    },
  ],
};

/** @param {Rights} rights */
export const needsBucket = (rights) => rights === "read-bucket" || rights === "write-bucket";

/** @param {Rights} rights */
const arnOf = (rights) => (rights.startsWith("arn:") ? rights : READY_MADE[rights] && BUILT_IN + READY_MADE[rights]);

/**
 * Give rights to a user or a group.
 *
 * @param {import("../policies/attached_policies.js").Kind} kind
 * @param {string} name
 * @param {Rights} rights
 * @param {string} bucket where the rights are for one
 * @param {{name: string, document: string}[]} [inline] existing inline policies; only one that a preset wrote is replaced
 */
export async function allow(kind, name, rights, bucket, inline = []) {
  const holder = { [`${kind}Name`]: name };
  const arn = arnOf(rights);
  if (arn) await iam(`Attach${kind}Policy`, { ...holder, PolicyArn: arn });
  if (!needsBucket(rights) && rights !== "own-keys") return;
  const ownKeys = JSON.stringify(OWN_KEYS_POLICY);
  const { read, write, earlier } = needsBucket(rights)
    ? await permissionsOn(bucket)
    : { read: ownKeys, write: ownKeys, earlier: [] };
  const taken = inline.filter(({ document }) => ![read, write, ...earlier].includes(document)).map((policy) => policy.name);
  let PolicyName = rights === "own-keys" ? "own-access-keys" : `bucket-${bucket}`;
  while (taken.includes(PolicyName)) PolicyName += "_";
  try {
    await iam(`Put${kind}Policy`, { ...holder, PolicyName, PolicyDocument: rights === "write-bucket" ? write : read });
  } catch (error) {
    throw error instanceof RequestError && error.code === "LimitExceeded" ? new Error(t("rights.full")) : error;
  }
}

/** @typedef {{options: [Rights, string][], error?: unknown}} Grantable `error`: why the policies could not be listed */

/**
 * Return the rights that the caller may give to a user or a group.
 *
 * @param {import("../policies/attached_policies.js").Kind} kind
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Grantable>}
 */
export async function readGrantable(kind, name, signal) {
  let error;
  const policies = may("iam:ListPolicies") ? await listPolicies(signal).catch((failure) => ((error = failure), [])) : [];
  const presets = /** @type {const} */ (["read-bucket", "write-bucket", "read", "write", "own-keys", "admin"]);
  const all = /** @type {[Rights, string][]} */ ([
    ...presets.map((preset) => [preset, t(`rights.${preset}`)]),
    ...policies.map(({ Arn, PolicyName: name }) => [
      Arn,
      t(Arn.startsWith(BUILT_IN) ? "rights.attach-built-in" : "rights.attach-custom", { name }),
    ]),
  ]);
  const holder = { [`${kind}Name`]: name };
  /** @type {import("../../iam.js").Question[]} */
  const questions = all.map(([rights]) => {
    const arn = arnOf(rights);
    return arn ? [`Attach${kind}Policy`, { ...holder, PolicyArn: arn }] : [`Put${kind}Policy`, holder];
  });
  const answers = await mayIam(questions, signal);
  return { options: all.filter((_, at) => answers[at]), error };
}

/**
 * @param {Grantable & {rights: Rights, setRights: (rights: Rights) => void, bucket: string,
 *   setBucket: (bucket: string) => void}} props
 */
export const RightsFields = ({ options, error, rights, setRights, bucket, setBucket }) => [
  h(Choice, { label: t("rights"), value: rights, options, onChange: setRights }),
  Boolean(error) && h("p", { class: "note warn" }, t("rights.no-policies", { message: explain(error) })),
  needsBucket(rights) && h(BucketField, { value: bucket, onInput: setBucket }),
];

const NAME = /^[\w+=,.@-]{1,64}$/;

/** @param {{close: () => void, changed: () => Promise<void>}} props */
export function CreateUser({ close, changed }) {
  const [name, setName] = useState("");
  const [chosen, setRights] = useState(/** @type {Rights} */ ("read-bucket"));
  const [bucket, setBucket] = useState("");
  // The name matters only to a caller who may create some users and not others.
  const checked = !may("iam:CreateAccessKey") && NAME.test(name) ? name : "user";
  const { data, error } = useLoaded((signal) => readGrantable("User", checked, signal), [checked]);
  const [mayCreate, mayCreateKey] = useMay(["CreateUser", "CreateAccessKey"].map((action) => [action, { UserName: checked }]));
  const isDenied = checked === name && mayCreate === false;
  /** @type {[Rights, string][]} */
  const options = [...(data?.options ?? [["read-bucket", t("rights.read-bucket")]]), ["none", t("rights.none")]];
  const rights = options.some(([one]) => one === chosen) ? chosen : options[0][0];
  const run = async () => {
    if (needsBucket(rights)) await permissionsOn(bucket);
    await iam("CreateUser", { UserName: name });
    try {
      await allow("User", name, rights, bucket.trim());
      if (!mayCreateKey) return;
      const { AccessKey: key } = await iam("CreateAccessKey", { UserName: name });
      openDialog((end) => h(NewKey, { newKey: key, name, close: end }));
    } catch (error) {
      // All or nothing, so that the corrected form can be sent again.
      await deleteHolder("User", name).catch(() => say(t("user.incomplete", { name: quoted(name) }), { isError: true }));
      throw error;
    } finally {
      await changed();
    }
  };
  const isChecked = Boolean(data ?? error) && mayCreate !== undefined && !isDenied;
  return h(
    Dialog,
    {
      title: t("user.create"),
      action: t("create"),
      close,
      run,
      isReady: NAME.test(name) && isChecked && (!needsBucket(rights) || Boolean(bucket.trim())),
    },
    h(Field, {
      label: t("name"),
      value: name,
      onInput: setName,
      autofocus: true,
      problem: name && !NAME.test(name) ? t("user.name-rule") : isDenied ? t("user.name-denied") : "",
    }),
    h(RightsFields, { options, error: data?.error ?? error, rights, setRights, bucket, setBucket }),
    checked === name && mayCreate && !mayCreateKey && h("p", { class: "note" }, t("user.no-key")),
  );
}
