// All versions of one object, with the way back to each.

import { deleteVersions } from "../../deletion.js";
import { formatBytes, formatFullTime, formatTime, quoted } from "../../format.js";
import { readProtection } from "../../object_lock.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Menu } from "../../parts/menu.js";
import { say } from "../../parts/toast.js";
import { TO_COPY_VERSIONS } from "../../permissions.js";
import { h } from "../../preact.js";
import { href } from "../../router.js";
import { listVersions } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { useBypass } from "./governance_bypass.js";
import { downloadAction } from "./download.js";
import { folderOf, isFinal, Kept, useRecovery } from "../recovery/recoverability.js";
import { canUndelete, restoreDeleted, restoreVersion } from "../recovery/object_restore.js";
import { lockText } from "./retention.js";

/** @typedef {import("../../s3.js").Entry} Entry */
/** @typedef {import("../../permissions.js").Can} Can */

/**
 * @param {string} bucket
 * @param {string} key
 * @param {AbortSignal} signal
 */
async function versionsOf(bucket, key, signal) {
  /** @type {Entry[]} */
  const versions = [];
  for (let after = {}; ;) {
    const { objects, next } = await listVersions(bucket, { prefix: key, delimiter: "", after, signal });
    versions.push(...objects.filter((entry) => entry.key === key));
    // The key sorts before every longer key with this prefix.
    if (next?.["key-marker"] !== key) return versions;
    after = next;
  }
}

/** @param {{bucket: string, keyName: string, shown?: string, can: Can, changed: () => Promise<void>}} props */
export function Versions({ bucket, keyName, shown, can, changed }) {
  const { data = [], reload } = useLoaded((signal) => versionsOf(bucket, keyName, signal), [bucket, keyName]);
  // A single version is listed only on its own page, which has no other way to delete it.
  if (data.length < (shown ? 1 : 2)) return null;
  const hasContent = data.some(({ isMarker }) => !isMarker);
  const refresh = () => Promise.all([reload(), changed()]);
  return h(
    "section",
    { class: "versions" },
    h("h2", null, t("versions")),
    h(
      "table",
      { class: "rows" },
      h("caption", { class: "unseen" }, t("versions")),
      h(
        "thead",
        null,
        h(
          "tr",
          null,
          h("th", { scope: "col" }, t("modified")),
          h("th", { scope: "col", class: "number" }, t("size")),
          h("th", { scope: "col", class: "wide-only" }, t("fact.version")),
          h("th", { scope: "col", class: "tools" }, h("span", { class: "unseen" }, t("actions"))),
        ),
      ),
      h(
        "tbody",
        null,
        data.map((entry) =>
          h(Row, { bucket, entry, isShown: entry.version === shown, hasContent, can, refresh, key: entry.version }),
        ),
      ),
    ),
  );
}

/**
 * @param {{bucket: string, entry: Entry, isShown: boolean, hasContent: boolean, can: Can,
 *   refresh: () => Promise<unknown>}} props
 */
function Row({ bucket, entry, isShown, hasContent, can, refresh }) {
  const { key, version = "", modified, size, isMarker, isLatest } = entry;
  const restore = () => (isMarker ? restoreDeleted(bucket, key, refresh) : restoreVersion(bucket, entry, refresh));
  const mayRestore = isMarker ? isLatest && hasContent && canUndelete(can) : !isLatest && can(...TO_COPY_VERSIONS);
  const mayRead = !isMarker && can("s3:GetObjectVersion");
  const time = formatTime(modified);
  const askFirst = () => openDialog((close) => h(DeleteQuestion, { bucket, entry, refresh, close }));
  /** @type {Parameters<typeof Menu>[0]["actions"]} */
  const actions = [
    mayRead && downloadAction(bucket, key, version),
    mayRestore && { text: t("version.restore"), icon: "restore", run: () => void restore() },
    can("s3:DeleteObjectVersion") && { text: t("version.delete"), icon: "trash", isDanger: true, run: askFirst },
  ];
  return h(
    "tr",
    { class: isShown ? "chosen" : "" },
    h(
      "th",
      { scope: "row" },
      !mayRead
        ? h("span", { title: formatFullTime(modified) }, time)
        : h("a", { href: href("object", bucket, key, { version }), title: formatFullTime(modified) }, time),
      isLatest && h("span", { class: "state" }, t("current")),
      isMarker && h("span", { class: "state" }, t("deleted.state")),
    ),
    h("td", { class: "number" }, isMarker ? "" : formatBytes(size)),
    h("td", { class: "wide-only code" }, version),
    h("td", { class: "tools" }, actions.some(Boolean) && h(Menu, { label: t("actions-for", { name: time }), actions })),
  );
}

/** @param {{bucket: string, entry: Entry, refresh: () => Promise<unknown>, close: () => void}} props */
function DeleteQuestion({ bucket, entry: { key, version, modified, isMarker }, refresh, close }) {
  const bypass = useBypass(bucket, { key }, false);
  const recovery = useRecovery(bucket, folderOf(key));
  const lock = useLoaded(async (signal) => (isMarker ? null : readProtection({ bucket, key, version }, signal)), []).data;
  const locked = lock ? lockText(lock) : "";
  const what = `${quoted(key)}, ${formatTime(modified)}`;
  const effect = isMarker ? "delete.marker" : isFinal(recovery) ? "delete.for-good" : "delete.what";
  const run = async () => {
    await bypass.attempt((how) => deleteVersions(bucket, [{ key, version }], how));
    say(t("version.deleted"));
    await refresh();
  };
  return h(
    Dialog,
    { title: t("version.delete"), action: t("delete"), isDanger: true, isReady: !locked, close, run },
    locked
      ? h("p", { class: "note warn" }, locked)
      : [h("p", null, t(effect, { what })), !isMarker && h(Kept, { recovery, close })],
    bypass.controls,
  );
}
