// The default encryption of a bucket.

import { serverDefaults } from "../../bucket_settings.js";
import { childOf, node, readDocument, textOf, withChild, writeDocument } from "../../documents.js";
import { quoted } from "../../format.js";
import { readMasterKeys } from "../../master_keys.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { h, useState } from "../../preact.js";
import { address } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { may } from "../../state/session.js";
import { t } from "../../texts.js";
import { ifAllowed, showSetting } from "./missing_permissions.js";

/** @typedef {import("../../documents.js").Node} Node */

const DEFAULT = "ApplyServerSideEncryptionByDefault";
const [SSE_S3, SSE_KMS] = ["AES256", "aws:kms"];

/** @param {string} bucket */
const subresource = (bucket) => address(bucket, "", { encryption: "" });

/**
 * Return the one rule of the configuration, which is empty if there is none.
 *
 * @param {string} bucket
 * @param {AbortSignal} signal
 */
async function readRule(bucket, signal) {
  const how = { needs: "s3:GetEncryptionConfiguration", absent: "ServerSideEncryptionConfigurationNotFoundError", signal };
  return childOf((await readDocument(subresource(bucket), how)).root, "Rule") ?? node("Rule");
}

/** @param {Node} rule */
const blocksCustomerKeys = (rule) => childOf(rule, "BlockedEncryptionTypes")?.children.some(({ text }) => text === "SSE-C");

/**
 * Replace the default of a rule, and keep its other settings.
 *
 * @param {string} bucket
 * @param {Node} rule
 * @param {string} algorithm empty for no default
 * @param {string} key empty for the default master key
 */
function writeDefault(bucket, rule, algorithm, key) {
  const parts = [node("SSEAlgorithm", algorithm), ...(key && algorithm !== SSE_S3 ? [node("KMSMasterKeyID", key)] : [])];
  const next = withChild(rule, DEFAULT, algorithm ? parts : undefined);
  const root = algorithm || blocksCustomerKeys(rule) ? node("ServerSideEncryptionConfiguration", [next]) : undefined;
  return writeDocument(subresource(bucket), root, { needs: "s3:PutEncryptionConfiguration" });
}

/** @param {import("./missing_permissions.js").SectionProps} props */
export function BucketEncryption({ bucket, can }) {
  const loaded = useLoaded((signal) => readRule(bucket, signal), [bucket]);
  return showSetting(loaded, (rule) => {
    const [algorithm, key] = [textOf(rule, DEFAULT, "SSEAlgorithm"), textOf(rule, DEFAULT, "KMSMasterKeyID")];
    const kms = key ? t("encryption.key", { name: quoted(key) }) : t("encryption.default-key", { kind: "SSE-KMS" });
    const { has_auto_encryption: isAutomatic } = serverDefaults();
    const none = t(isAutomatic === undefined ? "encryption.none" : isAutomatic ? "encryption.automatic" : "encryption.off");
    const text = !algorithm ? none : algorithm === SSE_S3 ? t("encryption.default-key", { kind: "SSE-S3" }) : kms;
    const edit = () => openDialog((close) => h(Editor, { bucket, rule, reload: loaded.reload, close }));
    return [
      h("p", { class: "name" }, text),
      blocksCustomerKeys(rule) && h("p", null, t("encryption.blocks-sse-c")),
      ifAllowed(can, ["s3:PutEncryptionConfiguration"], h(Button, { onClick: edit }, t("encryption.change"))),
    ];
  });
}

/** @param {{bucket: string, rule: Node, reload: () => Promise<void>, close: () => void}} props */
function Editor({ bucket, rule, reload, close }) {
  const [loadedAlgorithm, loadedKey] = [textOf(rule, DEFAULT, "SSEAlgorithm"), textOf(rule, DEFAULT, "KMSMasterKeyID")];
  const [algorithm, setAlgorithm] = useState(loadedAlgorithm);
  const [key, setKey] = useState(loadedKey);
  const ring = useLoaded(async (signal) => (may("objstore:ListMasterKeys") ? readMasterKeys(signal) : undefined), []).data;
  const isKms = algorithm.startsWith(SSE_KMS);
  const isUnchanged = algorithm === loadedAlgorithm && (!isKms || key === loadedKey);
  const run = () => writeDefault(bucket, rule, algorithm, key).then(reload);
  const kinds = new Map([
    [loadedAlgorithm, loadedAlgorithm],
    ["", t("none")],
    [SSE_S3, t("encryption.sse-s3")],
    [SSE_KMS, t("encryption.sse-kms")],
  ]);
  // The rule may name its key by ARN, or name a key that is not listed.
  const keys = new Map([
    ["", t("master-key.default")],
    ...(loadedKey ? [/** @type {const} */ ([loadedKey, loadedKey])] : []),
    ...(ring?.keys ?? []).map(({ name, arn }) => /** @type {const} */ ([arn === loadedKey ? arn : name, name])),
  ]);
  const options = [...kinds].sort(([one], [other]) => (one < other ? -1 : 1));
  return h(
    Dialog,
    { title: t("encryption"), action: t("save"), isUnchanged, close, run },
    h("p", { class: "quiet" }, t("encryption.about")),
    h(Choice, { label: t("encryption.type"), value: algorithm, options, onChange: setAlgorithm }),
    isKms &&
      (ring
        ? h(Choice, { label: t("master-key"), value: key, options: [...keys], onChange: setKey })
        : h(Field, { label: t("master-key"), value: key, onInput: setKey, hint: t("encryption.key.hint") })),
    algorithm && ring?.is_beside_data && h("p", { class: "note warn" }, `${t("beside-data")} ${t("beside-data.about")}`),
  );
}
