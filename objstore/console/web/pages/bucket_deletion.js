// Deleting a bucket: at once when it is empty, with everything in it when its name is typed.

import { deleteSelection } from "../deletion.js";
import { formatBytes, quoted } from "../format.js";
import { Dialog, openDialog } from "../parts/dialog.js";
import { Field } from "../parts/field.js";
import { say } from "../parts/toast.js";
import { h, useState } from "../preact.js";
import { isDenial } from "../request.js";
import { abortUploads, deleteBucket } from "../s3.js";
import { listSnapshots } from "../snapshots.js";
import { t } from "../texts.js";
import { useBypass } from "./bypass.js";

/**
 * @param {Api.Bucket} bucket
 * @param {(isDeleted: boolean) => unknown} changed
 */
export const openBucketDeletion = (bucket, changed) => openDialog((close) => h(Question, { bucket, changed, close }));

/**
 * The server keeps a bucket that has snapshots. Find that out before deleting its objects.
 *
 * @param {Api.Bucket} bucket
 */
async function requireNoSnapshots({ name, snapshot_bytes: bytes }) {
  const hasSnapshots = await listSnapshots(name).then(
    ({ snapshots }) => snapshots.length > 0,
    (error) => (isDenial(error) ? Boolean(bytes) : Promise.reject(error)),
  );
  if (hasSnapshots) throw new Error(t("bucket.delete.snapshots"));
}

/** @param {{bucket: Api.Bucket, changed: (isDeleted: boolean) => unknown, close: () => void}} props */
function Question({ bucket, changed, close }) {
  const { name } = bucket;
  const [objects, versions, bytes] = [bucket.objects ?? 0, bucket.versions ?? 0, bucket.bytes ?? 0];
  const [typed, setTyped] = useState("");
  const [done, setDone] = useState(0);
  const isEmpty = objects === 0 && versions === 0;
  const bypass = useBypass(name);
  const empty = () =>
    bypass.attempt((how) => deleteSelection(name, { keys: [], folders: [""] }, { ...how, isForGood: true, onProgress: setDone }));
  const run = async () => {
    try {
      await requireNoSnapshots(bucket);
      if (!isEmpty) await empty();
      await abortUploads(name);
      await deleteBucket(name);
    } catch (error) {
      setDone(0);
      changed(false);
      throw error;
    }
    say(t("bucket.deleted", { name: quoted(name) }));
    changed(true);
  };
  return h(
    Dialog,
    {
      title: t("bucket.delete.title", { name: quoted(name) }),
      action: t("delete"),
      isDanger: true,
      close,
      run,
      isReady: isEmpty || typed === name,
    },
    isEmpty
      ? h("p", null, t("bucket.delete.empty"))
      : [
          h("p", null, t("bucket.delete.full", { count: objects, size: formatBytes(bytes) })),
          bypass.controls,
          h(Field, { label: t("type-name", { name: quoted(name) }), value: typed, onInput: setTyped, autofocus: true }),
          done > 0 && h("p", { class: "quiet", role: "status" }, t("deleting.count", { count: done })),
        ],
  );
}
