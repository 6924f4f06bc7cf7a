// Undo, and restores of one object. A copy is reversible only with versioning enabled; otherwise it replaces the null version.

import { areTagsDenied, copyObject } from "../copying.js";
import { IncompleteError } from "../deletion.js";
import { baseName, quoted } from "../format.js";
import { Dialog, openDialog } from "../parts/dialog.js";
import { explain } from "../parts/failure.js";
import { confirm } from "../parts/settings.js";
import { say } from "../parts/toast.js";
import { TO_COPY_VERSIONS } from "../permissions.js";
import { h } from "../preact.js";
import { versioningOf } from "../s3.js";
import { t } from "../texts.js";
import { undelete, undeleteMethod, undoDeletion } from "../undelete.js";
import { folderOf, isFinal, Kept, readRecovery } from "./recovery.js";

/** @typedef {import("../deletion.js").Failed} Failed */

/**
 * Restore a version immediately if that is reversible, and ask first otherwise.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {() => Promise<void>} run
 */
async function confirmRestore(bucket, key, run) {
  const versioning = await versioningOf(bucket);
  if (versioning === "Enabled") return run();
  const recovery = await readRecovery(bucket, folderOf(key));
  const suspended = isFinal(recovery) ? "restore.suspended" : "restore.suspended.kept";
  openDialog((close) =>
    h(
      Dialog,
      { title: t("version.restore"), action: t("restore"), isDanger: true, close, run },
      h("p", null, quoted(key)),
      h("p", { class: "note bad" }, t(versioning === "Suspended" ? suspended : "restore.unknown")),
      versioning === "Suspended" && h(Kept, { recovery, close }),
    ),
  );
}

/**
 * Run a restore and report the result. If the user cannot copy tags, ask whether to run it again without them.
 *
 * @param {(failures?: Failed[]) => Promise<unknown>} restore gets the failures of the first attempt if it should drop tags
 * @param {{key: string, done: string, changed: () => unknown}} about
 *   `key` is the object, unless the restore throws `IncompleteError`
 */
async function runRestore(restore, { key, done, changed }) {
  const report = say(t("undoing"), { isRunning: true });
  const attempt = async (/** @type {Failed[] | undefined} */ earlier) => {
    try {
      await restore(earlier);
      report(done);
    } catch (error) {
      report(explain(error), { isError: true });
      const failures = error instanceof IncompleteError ? error.failures : [{ key, error }];
      const tagged = failures.filter((one) => areTagsDenied(one.error));
      if (!earlier && tagged.length) {
        const values = { name: quoted(tagged[0].key), count: tagged.length };
        const about = t(tagged.length > 1 ? "restore.without-tags.many" : "restore.without-tags.about", values);
        confirm({ title: t("version.restore"), about, action: t("restore.without-tags"), run: () => attempt(failures) });
      }
    }
    await changed();
  };
  await attempt(undefined);
}

/** @param {string} key */
const restored = (key) => t("restored", { name: quoted(baseName(key)) });

/**
 * Make an old version current again, and report the result.
 *
 * @param {string} bucket
 * @param {import("../s3.js").Entry} entry
 * @param {() => Promise<unknown>} changed
 */
export function restoreVersion(bucket, { key, version }, changed) {
  const copy = (/** @type {Failed[] | undefined} */ earlier) =>
    copyObject({ bucket, key, version }, { bucket, key }, { dropsTags: Boolean(earlier) });
  return confirmRestore(bucket, key, () => runRestore(copy, { key, done: restored(key), changed }));
}

/**
 * Restore a deleted object, and report the result.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {() => Promise<unknown>} changed
 */
export async function restoreDeleted(bucket, key, changed) {
  try {
    const method = (await undeleteMethod(bucket, { keys: [key], folders: [] })) ?? "copies";
    const restore = (/** @type {Failed[] | undefined} */ earlier) =>
      undelete(bucket, key, method, { dropsTags: Boolean(earlier) });
    const run = () => runRestore(restore, { key, done: restored(key), changed });
    await (method === "markers" ? run() : confirmRestore(bucket, key, run));
  } catch (error) {
    say(explain(error), { isError: true });
  }
}

/**
 * Undo a deletion, and report the result.
 *
 * @param {import("../undelete.js").Deletion} deletion
 * @param {() => unknown} changed
 */
export function undo(deletion, changed) {
  const done = t("undone", { count: deletion.markers.length });
  return runRestore((earlier) => undoDeletion(deletion, earlier), { key: "", done, changed });
}

/** @param {import("../permissions.js").Can} can */
export const canUndelete = (can) => can("s3:DeleteObjectVersion") || can(...TO_COPY_VERSIONS);
