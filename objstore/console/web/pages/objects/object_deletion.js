// What a click on Delete does: at once if the user can undo it from the bucket's versions, and otherwise after a question.

import { search } from "../../admin.js";
import { deleteSelection, IncompleteError } from "../../deletion.js";
import { formatBytes, quoted } from "../../format.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { explain } from "../../parts/failure.js";
import { Field } from "../../parts/field.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { versioningOf } from "../../s3.js";
import { t } from "../../texts.js";
import { undeleteMethod } from "../../undelete.js";
import { useBypass } from "./governance_bypass.js";
import { folderOf, isFinal, Kept, readRecovery } from "../recovery/recoverability.js";
import { undo } from "../recovery/object_restore.js";

/** @typedef {import("../../deletion.js").Selection} Selection */

/** From here on one types the bucket's name. */
const MANY_OBJECTS = 100;
const NAMES_SHOWN = 3;
/** The sentence about versioning, unless the deletion of a version is known to be permanent. */
const IF_KEPT = /** @type {const} */ ({ Off: "", Enabled: "Enabled", Suspended: "Suspended.kept", Unknown: "Unknown" });

/** @param {Selection} selection */
const scopeOf = ({ keys, folders }) => (keys.length ? { key: keys[0] } : { prefix: folders[0] });

/**
 * Delete a selection, or ask first.
 *
 * @param {string} bucket
 * @param {Selection} selection
 * @param {() => unknown} changed called whenever the bucket holds something else
 * @param {{withVersions?: boolean}} [how] with all versions, which frees their room
 */
export async function removeObjects(bucket, selection, changed, { withVersions = false } = {}) {
  try {
    const versioning = withVersions ? undefined : await versioningOf(bucket);
    const method = versioning === "Enabled" && (await undeleteMethod(bucket, selection));
    if (method) return await removeWithUndo(bucket, selection, changed, method);
    const folder = folderOf(selection.keys[0] ?? selection.folders[0]);
    const [recovery, sum] = await Promise.all([readRecovery(bucket, folder), withVersions ? {} : sumOf(bucket, selection)]);
    openDialog((close) => h(Question, { bucket, selection, ...sum, versioning, recovery, changed, close }));
  } catch (error) {
    say(explain(error), { isError: true }); // without a count, the question would understate what is deleted
  }
}

/**
 * @param {string} bucket
 * @param {Selection} selection
 * @param {() => unknown} changed
 * @param {import("../../undelete.js").Method} method
 */
async function removeWithUndo(bucket, selection, changed, method) {
  const report = say(t("deleting"), { isRunning: true });
  const offer = (/** @type {import("../../s3.js").Target[]} */ markers) => ({
    label: t("undo"),
    run: () => void undo({ bucket, selection, markers, method }, changed),
  });
  try {
    const { count, markers } = await deleteSelection(bucket, selection, {
      onProgress: (done) => report(t("deleting.count", { count: done }), { isRunning: true }),
    });
    report(t("deleted", { count }), { action: offer(markers) });
  } catch (error) {
    const markers = error instanceof IncompleteError ? error.markers : [];
    report(explain(error), { isError: true, action: markers.length ? offer(markers) : undefined });
  }
  changed();
}

/**
 * @param {string} bucket
 * @param {Selection} selection
 */
async function sumOf(bucket, { keys, folders, contains }) {
  const sums = await Promise.all(folders.map((prefix) => search({ bucket, prefix, contains, limit: 1 })));
  return {
    found: keys.length + sums.reduce((sum, one) => sum + one.found, 0),
    bytes: sums.reduce((sum, one) => sum + one.bytes, 0),
  };
}

/**
 * @param {{bucket: string, selection: Selection, found?: number, bytes?: number,
 *   versioning?: "Off" | "Enabled" | "Suspended" | "Unknown", recovery: import("../recovery/recoverability.js").Recovery,
 *   changed: () => unknown, close: () => void}} props
 *   without `found`, all versions are deleted
 */
function Question({ bucket, selection, found, bytes = 0, versioning = "Off", recovery, changed, close }) {
  const [typed, setTyped] = useState("");
  const withVersions = found === undefined;
  const bypass = useBypass(bucket, scopeOf(selection), withVersions);
  const isMany = withVersions ? selection.folders.length > 0 : found >= MANY_OBJECTS;
  const [only] = selection.keys;
  const run = async () => {
    try {
      const { count } = await bypass.attempt((how) => deleteSelection(bucket, selection, { ...how, isForGood: withVersions }));
      say(t(withVersions ? "deleted.versions" : "deleted", { count }));
    } finally {
      changed();
    }
  };
  const names = [...selection.folders, ...selection.keys].map((name) => quoted(name || bucket));
  const rest = names.length - NAMES_SHOWN;
  const some = names.slice(0, NAMES_SHOWN).join(", ") + (rest > 0 ? ` ${t("transfers.more", { count: rest })}` : "");
  const what = found === 1 && only ? quoted(only) : t("objects.count", { count: found ?? 0 });
  const sized = bytes ? `${what} (${formatBytes(bytes)})` : what;
  const isPermanent = versioning === "Off" && isFinal(recovery);
  const title = t(isPermanent ? "delete.title" : "delete");
  const effect = isFinal(recovery) ? versioning : IF_KEPT[versioning];
  return h(
    Dialog,
    { title, action: t("delete"), isDanger: true, close, run, isReady: !isMany || typed === bucket },
    withVersions
      ? h("p", null, t(isFinal(recovery) ? "delete.versions" : "delete.versions.kept", { what: some }))
      : [
          h("p", null, t(isPermanent ? "delete.for-good" : "delete.what", { what: sized })),
          effect && h("p", { class: isPermanent ? "quiet" : "note" }, t(`delete.${effect}`)),
        ],
    (withVersions || versioning === "Off" || versioning === "Suspended") && h(Kept, { recovery, close }),
    bypass.controls,
    isMany && h(Field, { label: t("type-name", { name: quoted(bucket) }), value: typed, onInput: setTyped, autofocus: true }),
  );
}
