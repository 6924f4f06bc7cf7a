// A new user with rights and a key, in one go.

import { quoted } from "../format.js";
import { BUILT_IN, deleteUser, iam, listPolicies } from "../iam.js";
import { Dialog, openDialog } from "../parts/dialog.js";
import { explain } from "../parts/failure.js";
import { Choice, Field } from "../parts/field.js";
import { say } from "../parts/toast.js";
import { h, useState } from "../preact.js";
import { useLoaded } from "../state/loading.js";
import { may } from "../state/session.js";
import { t } from "../texts.js";
import { NewKey } from "./new_key.js";

/** @typedef {"read" | "write" | "read-bucket" | "write-bucket" | "own-keys" | "admin" | "none"} Preset */
/** @typedef {Preset | `arn:${string}`} Rights a preset, or the ARN of a managed policy */

/** @type {Partial<Record<Rights, string>>} */
const READY_MADE = { read: "AmazonS3ReadOnlyAccess", write: "AmazonS3FullAccess", admin: "AdministratorAccess" };

/**
 * Return a policy for one bucket.
 *
 * @param {string} bucket
 * @param {boolean} mayWrite
 */
export function bucketPolicy(bucket, mayWrite) {
  const arn = `arn:aws:s3:::${bucket}`;
  const objects = ["s3:GetObject", "s3:GetObjectTagging", "s3:GetObjectVersion"];
  const writing = [
    "s3:PutObject",
    "s3:DeleteObject",
    "s3:PutObjectTagging",
    "s3:AbortMultipartUpload",
    "s3:ListMultipartUploadParts",
  ];
  return {
    Version: "2012-10-17",
    Statement: [
      {
        Effect: "Allow",
        Action: ["s3:ListBucket", "s3:GetBucketLocation", "s3:GetBucketVersioning", "s3:ListBucketVersions"],
        Resource: arn,
      },
      { Effect: "Allow", Action: mayWrite ? [...objects, ...writing] : objects, Resource: `${arn}/*` },
    ],
  };
}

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

/**
 * Give rights to a user or a group.
 *
 * @param {import("./rights.js").Kind} kind
 * @param {string} name
 * @param {Rights} rights
 * @param {string} bucket where the rights are for one
 * @param {{name: string, document: string}[]} [inline] existing inline policies; only one that a preset wrote is replaced
 */
export async function allow(kind, name, rights, bucket, inline = []) {
  const holder = { [`${kind}Name`]: name };
  const arn = rights.startsWith("arn:") ? rights : READY_MADE[rights] && BUILT_IN + READY_MADE[rights];
  if (arn) await iam(`Attach${kind}Policy`, { ...holder, PolicyArn: arn });
  if (!needsBucket(rights) && rights !== "own-keys") return;
  const presets = rights === "own-keys" ? [OWN_KEYS_POLICY] : [bucketPolicy(bucket, false), bucketPolicy(bucket, true)];
  const texts = presets.map((policy) => JSON.stringify(policy));
  const taken = inline.filter(({ document }) => !texts.includes(document)).map((policy) => policy.name);
  let PolicyName = rights === "own-keys" ? "own-access-keys" : `bucket-${bucket}`;
  while (taken.includes(PolicyName)) PolicyName += "_";
  await iam(`Put${kind}Policy`, { ...holder, PolicyName, PolicyDocument: texts[rights === "write-bucket" ? 1 : 0] });
}

/** @param {{rights: Rights, setRights: (rights: Rights) => void, bucket: string, setBucket: (bucket: string) => void}} props */
export function RightsFields({ rights, setRights, bucket, setBucket }) {
  const { data: policies = [], error } = useLoaded(async (signal) => (may("iam:ListPolicies") ? listPolicies(signal) : []), []);
  const presets = /** @type {const} */ (["read-bucket", "write-bucket", "read", "write", "own-keys", "admin", "none"]);
  const options = /** @type {[string, string][]} */ ([
    ...presets.map((name) => [name, t(`rights.${name}`)]),
    ...policies.map(({ Arn, PolicyName: name }) => [
      Arn,
      t(Arn.startsWith(BUILT_IN) ? "rights.attach-built-in" : "rights.attach-custom", { name }),
    ]),
  ]);
  return [
    h(Choice, { label: t("rights"), value: rights, options, onChange: setRights }),
    error && h("p", { class: "note warn" }, t("rights.no-policies", { message: explain(error) })),
    needsBucket(rights) && h(Field, { label: t("bucket"), value: bucket, onInput: setBucket, required: true }),
  ];
}

const NAME = /^[\w+=,.@-]{1,64}$/;

/** @param {{close: () => void, changed: () => Promise<void>}} props */
export function CreateUser({ close, changed }) {
  const [name, setName] = useState("");
  const [rights, setRights] = useState(/** @type {Rights} */ ("read-bucket"));
  const [bucket, setBucket] = useState("");
  const run = async () => {
    await iam("CreateUser", { UserName: name });
    try {
      await allow("User", name, rights, bucket.trim());
      const { AccessKey: key } = await iam("CreateAccessKey", { UserName: name });
      openDialog((end) => h(NewKey, { newKey: key, name, close: end }));
    } catch (error) {
      // All or nothing, so that the corrected form can be sent again.
      await deleteUser(name).catch(() => say(t("user.incomplete", { name: quoted(name) }), { isError: true }));
      throw error;
    } finally {
      await changed();
    }
  };
  return h(
    Dialog,
    {
      title: t("user.create"),
      action: t("create"),
      close,
      run,
      isReady: NAME.test(name) && (!needsBucket(rights) || Boolean(bucket.trim())),
    },
    h(Field, {
      label: t("name"),
      value: name,
      onInput: setName,
      autofocus: true,
      problem: name && !NAME.test(name) ? t("user.name-rule") : "",
    }),
    h(RightsFields, { rights, setRights, bucket, setBucket }),
  );
}
