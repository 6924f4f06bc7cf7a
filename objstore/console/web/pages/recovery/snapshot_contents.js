// The dialogs that show the objects of a snapshot, and how they differ from another snapshot or the live bucket.

import { baseName, formatBytes, formatTime, quoted, visible } from "../../format.js";
import { Button, LinkButton } from "../../parts/button.js";
import { Dialog } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { Name } from "../../parts/name.js";
import { showLoaded } from "../../parts/page.js";
import { reportFailure } from "../../parts/settings.js";
import { KeyTable } from "../../parts/table.js";
import { h, useState } from "../../preact.js";
import { address, head, listObjects } from "../../s3.js";
import { compareSnapshot, SNAPSHOT_PARAMETER, snapshotName } from "../../snapshots.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";

const FIRST_ROWS = 200;

/** @param {{bucket: string, snapshot: Api.BucketSnapshot, close: () => void}} props */
export function SnapshotBrowser({ bucket, snapshot, close }) {
  const [{ prefix, after }, setPlace] = useState({ prefix: "", after: {} });
  const open = (/** @type {string} */ next) => setPlace({ prefix: next, after: {} });
  const inSnapshot = { [SNAPSHOT_PARAMETER]: snapshot.id };
  const loaded = useLoaded(
    (signal) => listObjects(bucket, { prefix, after: { ...after, ...inSnapshot }, signal }),
    [prefix, after],
  );
  const folder = (/** @type {string} */ id) => [
    h(Button, { kind: "quiet", icon: "folder", onClick: () => open(id) }, h(Name, null, baseName(id))),
    ...["", "", ""],
  ];
  const object = (/** @type {import("../../s3.js").Entry} */ { key, size, modified }) => {
    const href = address(bucket, key, inSnapshot);
    const label = `${t("download")}: ${visible(baseName(key))}`;
    const onClick = () => reportFailure(head({ path: href })); // Browsers do not show why a download failed.
    const link = h(LinkButton, { kind: "quiet", icon: "download", label, href, download: true, onClick });
    return [baseName(key), formatBytes(size), formatTime(modified), link];
  };
  const parent = prefix.slice(0, prefix.slice(0, -1).lastIndexOf("/") + 1);
  return h(
    Dialog,
    { title: t("snapshot.title", { name: quoted(snapshotName(snapshot)) }), isWide: true, close },
    h(Field, { label: t("prefix"), value: prefix, onInput: open }),
    prefix && h("div", { class: "actions" }, h(Button, { onClick: () => open(parent) }, t("snapshot.parent"))),
    showLoaded(loaded, ({ folders, objects, next }) => {
      const rows = [...folders.map(folder), ...objects.map(object)];
      const columns = [t("size"), t("modified"), t("download")];
      return [
        rows.length ? h(KeyTable, { caption: t("objects"), columns, rows }) : h("p", null, t("nothing-here")),
        next && h(Button, { onClick: () => setPlace({ prefix, after: next }) }, t("snapshot.next-page")),
      ];
    }),
  );
}

/** @param {{bucket: string, snapshot: Api.BucketSnapshot, all: Api.BucketSnapshot[], close: () => void}} props */
export function SnapshotComparison({ bucket, snapshot, all, close }) {
  const [to, setTo] = useState("");
  const [prefix, setPrefix] = useState("");
  const [count, setCount] = useState(FIRST_ROWS);
  const loaded = useLoaded((signal) => compareSnapshot(bucket, snapshot.id, { to, prefix, count, signal }), [to, prefix, count]);
  const others = all.filter(({ id }) => id !== snapshot.id).map((one) => [one.id, snapshotName(one)]);
  const options = /** @type {[string, string][]} */ ([["", t("snapshot.live")], ...others]);
  const size = (/** @type {number | null} */ bytes) => (bytes === null ? "" : formatBytes(bytes));
  const columns = [t("feed.change"), t("snapshot.size-before"), t("snapshot.size-after")];
  return h(
    Dialog,
    { title: t("snapshot.compare.title", { name: quoted(snapshotName(snapshot)) }), isWide: true, close },
    h(
      "div",
      { class: "pair" },
      h(Choice, { label: t("snapshot.compare.to"), value: to, options, onChange: setTo }),
      h(Field, { label: t("prefix"), value: prefix, onInput: setPrefix }),
    ),
    showLoaded(loaded, ({ changes, hasMore }) => {
      const rows = changes.map(({ key, change, size_before: before, size_after: after }) => [
        key,
        t(`snapshot-change.${change}`),
        size(before),
        size(after),
      ]);
      return [
        rows.length ? h(KeyTable, { caption: t("objects"), columns, rows }) : h("p", null, t("snapshot.same")),
        hasMore && h(Button, { onClick: () => setCount(count * 5) }, t("more")),
      ];
    }),
  );
}
