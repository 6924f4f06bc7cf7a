// Access to a bucket. The server decides what is public; this page never interprets the policy text to find out.

import { readBucketAccess } from "../../admin.js";
import { ignorePublicAcls, writePolicy } from "../../bucket_settings.js";
import { quoted } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { explain } from "../../parts/failure.js";
import { Name } from "../../parts/name.js";
import { say } from "../../parts/toast.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { ifAllowed, showSetting } from "./missing_permissions.js";
import { PolicyEditor, sentence, Sentences } from "../policies/policy_text.js";
import { Unsupported } from "../policies/policy_warnings.js";

/** @param {Api.PublicGrant} grant */
const describe = ({ audience, statement, actions, resources, is_limited: isLimited }) =>
  [
    t(`audience.${audience}`),
    sentence({ Effect: "Allow", Action: actions, Resource: resources }),
    isLimited && t("grant.limited"),
    statement === null ? t("grant.acl") : t("grant.statement", { number: statement }),
  ]
    .filter(Boolean)
    .join(" · ");

/** @param {unknown} error */
const sayError = (error) => void say(explain(error), { isError: true });

/** @param {Api.BucketAccess} access */
const isPrivate = (access) => !access.grants.length && !access.honors_object_acls;

/**
 * Remove the public grants, then report what the server says is left. One step failing does not prevent the other.
 *
 * @param {string} bucket
 * @param {() => Promise<void>} reload
 */
async function makePrivate(bucket, reload) {
  const before = await readBucketAccess(bucket);
  /** @type {string[]} */
  const errors = [];
  const note = (/** @type {unknown} */ error) => void errors.push(explain(error));
  if (before.private_policy !== before.policy) await writePolicy(bucket, before.private_policy).catch(note);
  if (before.honors_object_acls) await ignorePublicAcls(bucket).catch(note);
  const after = await readBucketAccess(bucket);
  if (isPrivate(after) && before.honors_object_acls) return void say(t("private.made-acls"));
  const undo = () => void writePolicy(bucket, before.policy).then(reload, sayError);
  if (isPrivate(after)) return void say(t("private.made"), { action: { label: t("undo"), run: undo } });
  const left = [...after.grants.map(describe), ...(after.honors_object_acls ? [t("access.objects")] : [])];
  say([t("private.incomplete", { remaining: left.join("; ") }), ...errors].join(" "), { isError: true });
}

/** @param {string} bucket */
async function makePublic(bucket) {
  await writePolicy(bucket, (await readBucketAccess(bucket)).public_policy);
  const { grants } = await readBucketAccess(bucket);
  const reads = grants.filter(({ audience, actions }) => audience === "anonymous" && actions.includes("s3:GetObject"));
  if (!reads.length) say(t("public.blocked"), { isError: true });
  else say(t(reads.some((grant) => !grant.is_limited) ? "public.made" : "public.made-limited"));
}

/** @param {import("./missing_permissions.js").SectionProps} props */
export function Access({ bucket, can }) {
  const loaded = useLoaded((signal) => readBucketAccess(bucket, signal), [bucket]);
  const restrict = () => makePrivate(bucket, loaded.reload).catch(sayError).then(loaded.reload);
  const publish = () =>
    openDialog((close) =>
      h(
        Dialog,
        { title: t("public.make"), action: t("public.make"), close, run: () => makePublic(bucket).finally(loaded.reload) },
        h("p", null, t("public.question", { name: quoted(bucket) })),
      ),
    );
  const save = (/** @type {string} */ text) => writePolicy(bucket, text).then(loaded.reload);
  const edit = (/** @type {Api.BucketAccess} */ { policy, unsupported }) =>
    openDialog((close) =>
      h(
        PolicyEditor,
        { title: t("policy.bucket"), text: policy, hint: t("policy.empty-deletes"), close, save },
        h(Unsupported, { parts: unsupported }),
      ),
    );
  const mayRestrict = (/** @type {Api.BucketAccess} */ access) =>
    !isPrivate(access) &&
    ((access.private_policy !== access.policy && can("s3:PutBucketPolicy")) ||
      (access.honors_object_acls && can("s3:PutBucketPublicAccessBlock")));
  return showSetting(loaded, (access) => [
    h(Summary, { access }),
    access.policy && h(Sentences, { policy: JSON.parse(access.policy) }),
    h(Unsupported, { parts: access.unsupported }),
    h(
      "div",
      { class: "actions" },
      mayRestrict(access) && h(Button, { onClick: () => void restrict() }, t("private.make")),
      ifAllowed(
        can,
        ["s3:PutBucketPolicy"],
        [
          !access.grants.length && h(Button, { onClick: publish }, `${t("public.make")}…`),
          h(Button, { icon: "policy", onClick: () => edit(access) }, t("policy.edit")),
        ],
      ),
    ),
  ]);
}

/** @param {{access: Api.BucketAccess}} props */
function Summary({ access }) {
  if (isPrivate(access)) return h("p", null, t(access.policy ? "access.by-policy" : "access.owner"));
  return h(
    "div",
    { class: "note warn" },
    access.grants.length > 0 && [
      h("p", null, t("access.grants")),
      h(
        "ul",
        null,
        access.grants.map((grant, at) => h("li", { key: at }, h(Name, null, describe(grant)))),
      ),
      h("p", null, t("private.about")),
    ],
    access.honors_object_acls && h("p", null, t("access.objects.about")),
  );
}
