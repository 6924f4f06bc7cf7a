// The snapshots of a bucket, and the dialogs that create, restore and share one.

import { shellWord } from "../../commands.js";
import { formatBytes, formatDeadline, formatDuration, formatFullTime, formatNumber, quoted } from "../../format.js";
import { Button } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { confirm, Item, ItemList, Properties } from "../../parts/settings.js";
import { TO_COPY_VERSIONS } from "../../permissions.js";
import { h, useState } from "../../preact.js";
import { createSnapshot, deleteSnapshot, listSnapshots, pinCredentials, snapshotName } from "../../snapshots.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { t } from "../../texts.js";
import { ifAllowed, showStatus } from "../bucket_settings/missing_permissions.js";
import { reviewRestore } from "./restore_job.js";
import { SnapshotBrowser, SnapshotComparison } from "./snapshot_contents.js";

const REFRESH_MS = 5000;
const DURATIONS_S = [1, 12, 24, 7 * 24, 30 * 24].map((hours) => hours * 3600);

/** @param {import("../bucket_settings/missing_permissions.js").SectionProps} props */
export function Snapshots({ bucket, can }) {
  const loaded = useLoaded((signal) => listSnapshots(bucket, signal), [bucket]);
  usePolling(loaded, REFRESH_MS);
  const changed = loaded.reload;
  const create = () => openDialog((close) => h(NewSnapshot, { bucket, changed, close }));
  return [
    h("p", null, t("snapshot.about")),
    ifAllowed(can, ["s3:CreateBucketSnapshot"], h(Button, { icon: "plus", onClick: create }, `${t("snapshot.create")}…`)),
    showStatus(loaded, ({ snapshots, retained_bytes: bytes }) => {
      const all = [...snapshots].reverse();
      return [
        bytes > 0 && h("p", { class: "quiet" }, t("snapshot.usage", { size: formatBytes(bytes) })),
        h(ItemList, {
          none: t("snapshot.none"),
          items: all.map((snapshot) => h(SnapshotRow, { bucket, can, snapshot, all, changed, key: snapshot.id })),
        }),
      ];
    }),
  ];
}

/**
 * @param {import("../bucket_settings/missing_permissions.js").SectionProps & {snapshot: Api.BucketSnapshot,
 *   all: Api.BucketSnapshot[], changed: () => Promise<void>}} props
 */
function SnapshotRow({ bucket, can, snapshot, all, changed }) {
  const mayList = can("s3:ListBucket", "s3:ListBucketVersions");
  const mayRestore = can("s3:CreateBucketSnapshot", ...TO_COPY_VERSIONS);
  const { id, created, objects, bytes, retained_bytes: retained } = snapshot;
  const name = snapshotName(snapshot);
  const browse = () => openDialog((close) => h(SnapshotBrowser, { bucket, snapshot, close }));
  const compare = () => openDialog((close) => h(SnapshotComparison, { bucket, snapshot, all, close }));
  const pin = () => openDialog((close) => h(CredentialsForm, { bucket, snapshot, close }));
  const restore = () => openDialog((close) => h(RestoreForm, { bucket, snapshot, changed, close }));
  const remove = () =>
    confirm({
      title: t("snapshot.delete.title", { name: quoted(name) }),
      about: t("snapshot.delete.about"),
      action: t("delete"),
      run: () => deleteSnapshot(bucket, id).finally(changed),
    });
  const rows = [
    [t("created"), formatFullTime(new Date(created))],
    [t("objects"), `${formatNumber(objects)}${bytes === null ? "" : ` (${formatBytes(bytes)})`}`],
    [t("snapshot.retained"), formatBytes(retained)],
    [t("snapshot.id"), snapshot.name && id],
  ];
  return h(
    Item,
    {
      name,
      actions: [
        mayList && { text: t("snapshot.browse"), icon: "folder", run: browse },
        mayList && { text: t("snapshot.compare"), icon: "search", run: compare },
        { text: `${t("snapshot.credentials")}…`, icon: "key", run: pin },
        mayRestore && { text: `${t("restore")}…`, icon: "restore", run: restore },
        can("s3:DeleteBucketSnapshot") && { text: `${t("delete")}…`, icon: "trash", isDanger: true, run: remove },
      ],
    },
    h(Properties, { rows }),
  );
}

/** @param {{bucket: string, changed: () => Promise<void>, close: () => void}} props */
function NewSnapshot({ bucket, changed, close }) {
  const [name, setName] = useState("");
  return h(
    Dialog,
    { title: t("snapshot.create"), action: t("create"), close, run: () => createSnapshot(bucket, name.trim()).then(changed) },
    h(Field, { label: t("name"), hint: t("snapshot.name.about"), value: name, onInput: setName, autofocus: true }),
  );
}

/** @param {{bucket: string, snapshot: Api.BucketSnapshot, changed: () => Promise<void>, close: () => void}} props */
function RestoreForm({ bucket, snapshot, changed, close }) {
  const [prefix, setPrefix] = useState("");
  const run = () => reviewRestore({ bucket, prefix, snapshot: snapshot.id }, changed);
  return h(
    Dialog,
    { title: t("snapshot.restore.title", { name: quoted(snapshotName(snapshot)) }), action: t("dry-run"), close, run },
    h(Field, { label: t("prefix"), hint: t("prefix.about"), value: prefix, onInput: setPrefix, autofocus: true }),
  );
}

/** @param {{bucket: string, snapshot: Api.BucketSnapshot, close: () => void}} props */
function CredentialsForm({ bucket, snapshot, close }) {
  const [seconds, setSeconds] = useState(String(DURATIONS_S[1]));
  const run = async () => {
    const pinned = await pinCredentials(bucket, snapshot.id, Number(seconds));
    openDialog((closeNext) => h(Credentials, { pinned, close: closeNext }));
  };
  const options = DURATIONS_S.map((one) => /** @type {[string, string]} */ ([String(one), formatDuration(one)]));
  return h(
    Dialog,
    { title: t("snapshot.credentials"), action: t("create"), close, run },
    h("p", null, t("snapshot.credentials.about", { name: quoted(snapshotName(snapshot)) })),
    h(Choice, { label: t("snapshot.credentials.duration"), value: seconds, options, onChange: setSeconds }),
  );
}

/** @param {{pinned: Api.PinnedCredentials, close: () => void}} props */
function Credentials({ pinned, close }) {
  const lines = Object.entries({
    AWS_ACCESS_KEY_ID: pinned.access_key_id,
    AWS_SECRET_ACCESS_KEY: pinned.secret_access_key,
    AWS_SESSION_TOKEN: pinned.session_token,
    AWS_ENDPOINT_URL: pinned.endpoint,
    AWS_REGION: pinned.region,
  })
    .map(([name, value]) => `export ${name}=${shellWord(value)}`)
    .join("\n");
  return h(
    Dialog,
    { title: t("snapshot.credentials"), close, isWide: true },
    h("p", { class: "note warn" }, t("snapshot.credentials.once", { time: formatDeadline(new Date(pinned.expires)) })),
    h(
      "div",
      { class: "command" },
      h("code", null, lines),
      h(Button, { kind: "quiet", icon: "copy", label: t("copy"), onClick: () => void copy(lines) }),
    ),
  );
}
