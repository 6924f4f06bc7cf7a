// The dialogs that create an access key and edit a service account.

import { formatFullTime, formatTimeField } from "../../format.js";
import { changeServiceAccount, createServiceAccount, iam } from "../../iam.js";
import { indentJson } from "../../json_text.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { t } from "../../texts.js";
import { BucketField, permissionsOn } from "../common/bucket_field.js";
import { NewKey } from "./new_key.js";

/** @typedef {"inherited" | "read-bucket" | "write-bucket" | "policy"} Scope */
/** @typedef {{name: string, description: string, expires: string, scope: Scope, bucket: string, policy: string}} Draft */

const NEVER = new Date(0).toISOString();
/** @type {Draft} */
const BLANK = { name: "", description: "", expires: "", scope: "inherited", bucket: "", policy: "" };

/** @param {Draft} draft */
async function policyOf({ scope, bucket, policy }) {
  if (scope === "inherited") return "";
  return scope === "policy" ? policy : (await permissionsOn(bucket))[scope === "write-bucket" ? "write" : "read"];
}

/** An empty policy would remove the limit that the user has asked for. */
const isComplete = (/** @type {Draft} */ { scope, bucket, policy }) =>
  scope === "inherited" || Boolean((scope === "policy" ? policy : bucket).trim());

/** @param {{draft: Draft, setDraft: (draft: Draft) => void, mayRestrict?: boolean, expiryHint: string}} props */
function Fields({ draft, setDraft, mayRestrict = true, expiryHint }) {
  /** @param {keyof Draft} key */
  const bind = (key) => ({ value: draft[key], onInput: (/** @type {string} */ value) => setDraft({ ...draft, [key]: value }) });
  /** @type {[Scope, string][]} */
  const options = [
    ["inherited", t("key.scope.inherited")],
    ["read-bucket", t("rights.read-bucket")],
    ["write-bucket", t("rights.write-bucket")],
    ["policy", t("key.scope.policy")],
  ];
  const hint = draft.scope === "inherited" ? undefined : t("key.scope.about");
  return [
    h(
      "div",
      { class: "field-pair" },
      h(Field, { label: t("name"), ...bind("name"), autofocus: true }),
      h(Field, { label: t("key.description"), ...bind("description") }),
    ),
    mayRestrict && [
      h(Field, { label: t("key.expiry"), ...bind("expires"), type: "datetime-local", hint: expiryHint }),
      h(Choice, { label: t("rights"), value: draft.scope, options, hint, onChange: bind("scope").onInput }),
      draft.scope.endsWith("-bucket") && h(BucketField, bind("bucket")),
      draft.scope === "policy" && h(Field, { label: "JSON", ...bind("policy"), rows: 8, isCode: true }),
    ],
  ];
}

/** @param {{user: string, name: string, options: Api.KeyOptions, close: () => void, reload: () => Promise<void>}} props */
export function CreateKey({ user, name, options, close, reload }) {
  /** @type {("service-account" | "iam")[]} */
  const kinds = [];
  if (options.may_create_service_account) kinds.push("service-account");
  if (options.may_create_iam_key) kinds.push("iam");
  const [kind, setKind] = useState(kinds[0]);
  const lifetime = options.lifetime_s_max;
  const [draft, setDraft] = useState(BLANK);
  const create = async () => {
    if (kind === "iam") return (await iam("CreateAccessKey", user ? { UserName: user } : {})).AccessKey;
    const expires = draft.expires ? new Date(draft.expires).toISOString() : undefined;
    const { name, description } = draft;
    const made = await createServiceAccount({ user, name, description, expires, policy: await policyOf(draft) });
    return { AccessKeyId: made.access_key, SecretAccessKey: made.secret_key };
  };
  const run = async () => {
    const newKey = await create();
    openDialog((end) => h(NewKey, { newKey, name, close: end }));
    await reload();
  };
  const about = [t(`key-kind.${kind}.about`), options.has_all_iam_keys && t("key.iam-limit")].filter(Boolean).join(" ");
  const expiryHint = lifetime
    ? t("key.expiry.latest", { time: formatFullTime(new Date(Date.now() + lifetime * 1000)) })
    : t("key.expiry.about");
  return h(
    Dialog,
    { title: t("key.create"), action: t("create"), close, run, isReady: kind === "iam" || isComplete(draft) },
    kinds.length > 1
      ? h(Choice, {
          label: t("key.kind"),
          value: kind,
          options: kinds.map((one) => /** @type {[string, string]} */ ([one, t(`key-kind.${one}`)])),
          hint: about,
          onChange: setKind,
        })
      : h("p", { class: "quiet" }, about),
    kind === "service-account" && h(Fields, { draft, setDraft, expiryHint }),
  );
}

/**
 * @param {Api.ShownKey} row
 * @returns {Draft}
 */
const draftOf = ({ name, description, expires, policy, bucket, is_read_only: isReadOnly }) => ({
  name,
  description,
  expires: expires ? formatTimeField(new Date(expires)) : "",
  scope: !policy ? "inherited" : !bucket ? "policy" : isReadOnly ? "read-bucket" : "write-bucket",
  bucket,
  policy: policy && indentJson(policy),
});

/** @param {{row: Api.ShownKey, close: () => void, reload: () => Promise<void>}} props */
export function EditKey({ row, close, reload }) {
  const [old] = useState(() => draftOf(row));
  const [draft, setDraft] = useState(old);
  const differs = (/** @type {(keyof Draft)[]} */ ...keys) => keys.some((key) => draft[key] !== old[key]);
  const run = async () => {
    await changeServiceAccount({
      access_key: row.access_key,
      ...(differs("name") && { name: draft.name }),
      ...(differs("description") && { description: draft.description }),
      ...(differs("expires") && { expires: draft.expires ? new Date(draft.expires).toISOString() : NEVER }),
      ...(differs("scope", "bucket", "policy") && { policy: await policyOf(draft) }),
    });
    say(t("key.saved"));
    await reload();
  };
  const isUnchanged = JSON.stringify(draft) === JSON.stringify(old);
  const expiryHint = t(row.owner_kind === "oidc" ? "key.expiry.required" : "key.expiry.about");
  return h(
    Dialog,
    {
      title: t("key.edit.title", { name: row.access_key }),
      action: t("save"),
      close,
      run,
      isUnchanged,
      isReady: isComplete(draft),
    },
    row.is_declared && h("p", { class: "note" }, t("key.declared.about")),
    h(Fields, { draft, setDraft, mayRestrict: row.may_restrict, expiryHint }),
  );
}
