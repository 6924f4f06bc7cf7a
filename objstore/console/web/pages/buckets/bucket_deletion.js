// Deleting a bucket: at once when it is empty, with everything in it when its name is typed.

import { deleteSelection } from "../../deletion.js";
import { formatBytes, quoted } from "../../format.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Field } from "../../parts/field.js";
import { reportFailure } from "../../parts/settings.js";
import { say } from "../../parts/toast.js";
import { isAllowed } from "../../permissions.js";
import { h, useState } from "../../preact.js";
import { isDenial } from "../../request.js";
import { abortUploads, deleteBucket } from "../../s3.js";
import { loadPageTexts, t } from "../../texts.js";
import { useBypass } from "../objects/governance_bypass.js";
import { isFinal, Kept, readRecovery, restoreTab } from "../recovery/recoverability.js";

/** @typedef {{recovery: import("../recovery/recoverability.js").Recovery, obstacle: string, isWindow?: boolean}} Outlook */

/**
 * @param {Api.Bucket} bucket
 * @param {(isDeleted: boolean) => unknown} changed
 */
export function openBucketDeletion(bucket, changed) {
  const open = (/** @type {Outlook} */ outlook) => openDialog((close) => h(Question, { bucket, ...outlook, changed, close }));
  reportFailure(loadPageTexts().then(async () => open(await outlookOf(bucket))));
}

/** @param {Api.Bucket} bucket */
const hasContents = ({ objects, versions }) => Boolean(objects || versions);

/**
 * Find out what would keep the server from deleting the bucket, before any of its objects is deleted.
 *
 * @param {Api.Bucket} bucket
 * @returns {Promise<Outlook>}
 */
async function outlookOf(bucket) {
  const recovery = await readRecovery(bucket.name);
  /** @type {[string, import("../../permissions.js").Scope][]} */
  const needs = [["s3:DeleteBucket", {}]];
  if (hasContents(bucket)) needs.push(["s3:ListBucketVersions", {}], ["s3:DeleteObjectVersion", { prefix: "" }]);
  for (const [action, scope] of needs) {
    if (!(await isAllowed(bucket.name, [scope], [action]))) return { recovery, obstacle: t("error.needs", { action }) };
  }
  if (recovery.hasSnapshots ?? bucket.snapshot_bytes) return { recovery, obstacle: t("bucket.delete.snapshots") };
  const isWindow = Boolean(recovery.seconds && (recovery.versions || hasContents(bucket)));
  return { recovery, obstacle: isWindow ? t("bucket.delete.window") : "", isWindow };
}

/** @param {Outlook & {bucket: Api.Bucket, changed: (isDeleted: boolean) => unknown, close: () => void}} props */
function Question({ bucket, recovery, obstacle, isWindow, changed, close }) {
  const { name, objects, bytes } = bucket;
  const [typed, setTyped] = useState("");
  const [done, setDone] = useState(0);
  const isEmpty = !hasContents(bucket);
  const bypass = useBypass(name, { prefix: "" }, true);
  const title = t("bucket.delete.title", { name: quoted(name) });
  if (obstacle) {
    const link = isWindow && h("a", { href: restoreTab(recovery), onClick: close }, t("kept.open"));
    return h(Dialog, { title, close }, h("p", { class: "note warn" }, obstacle, " ", link));
  }
  const empty = () =>
    bypass.attempt((how) => deleteSelection(name, { keys: [], folders: [""] }, { ...how, isForGood: true, onProgress: setDone }));
  const run = async () => {
    try {
      const now = await outlookOf(bucket);
      if (now.obstacle) throw new Error(now.obstacle);
      if (!isEmpty) await empty();
      await abortUploads(name).catch((error) => isDenial(error) || Promise.reject(error));
      await deleteBucket(name);
    } catch (error) {
      setDone(0);
      changed(false);
      throw error;
    }
    say(t("bucket.deleted", { name: quoted(name) }));
    changed(true);
  };
  const full = isFinal(recovery) ? "bucket.delete.full" : "bucket.delete.full.kept";
  return h(
    Dialog,
    { title, action: t("delete"), isDanger: true, close, run, isReady: isEmpty || typed === name },
    isEmpty
      ? h("p", null, t(objects === null ? "bucket.delete.unknown" : "bucket.delete.empty"))
      : [
          h("p", null, t(full, { count: objects ?? 0, size: formatBytes(bytes ?? 0) })),
          h(Kept, { recovery, close }),
          bypass.controls,
          h(Field, { label: t("type-name", { name: quoted(name) }), value: typed, onInput: setTyped, autofocus: true }),
          done > 0 && h("p", { class: "quiet", role: "status" }, t("deleting.count", { count: done })),
        ],
  );
}
