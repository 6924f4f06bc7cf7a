// Undo, and restores of one object. A copy is reversible only with versioning enabled; otherwise it replaces the null version.

import { copyObject, deniedPart } from "../../copying.js";
import { IncompleteError } from "../../deletion.js";
import { baseName, quoted } from "../../format.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { explain } from "../../parts/failure.js";
import { confirm } from "../../parts/settings.js";
import { say } from "../../parts/toast.js";
import { TO_COPY_VERSIONS } from "../../permissions.js";
import { h } from "../../preact.js";
import { RequestError } from "../../request.js";
import { versioningOf } from "../../s3.js";
import { t } from "../../texts.js";
import { undelete, undeleteMethod, undoDeletion } from "../../undelete.js";
import { folderOf, isFinal, Kept, readRecovery } from "./recoverability.js";

/** @typedef {import("../../deletion.js").Failed} Failed */

const WITHOUT = /** @type {const} */ ({
  tags: { action: "restore.without-tags", one: "restore.without-tags.about", many: "restore.without-tags.many" },
  acl: { action: "restore.without-acl", one: "restore.without-acl.about", many: "restore.without-acl.many" },
});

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

/** @param {unknown} error */
const isTransient = (error) => error instanceof RequestError && (error.code === "NoConnection" || error.status >= 500);

/**
 * Ask whether to restore objects without the parts that the user may not copy, if there are any.
 *
 * @param {Failed[]} failures
 * @param {() => unknown} run
 */
function askToDrop(failures, run) {
  const denied = (/** @type {import("../../copying.js").Part} */ part) =>
    failures.filter((one) => deniedPart(one.error) === part);
  const parts = /** @type {const} */ (["tags", "acl"]).filter((part) => denied(part).length);
  const sentences = parts.map((part) => {
    const values = { name: quoted(denied(part)[0].key), count: denied(part).length };
    return t(values.count > 1 ? WITHOUT[part].many : WITHOUT[part].one, values);
  });
  if (!parts.length) return;
  confirm({ title: t("version.restore"), about: sentences.join(" "), action: t(WITHOUT[parts[0]].action), run });
}

/**
 * Run a restore and report the result. If the user cannot copy tags or an ACL, ask whether to run it again without them.
 *
 * @param {(failures?: Failed[]) => Promise<unknown>} restore gets the failures of an earlier attempt, and drops what was denied
 * @param {{key: string, done: string, changed: () => unknown}} about
 *   `key` is the object, unless the restore throws `IncompleteError`
 * @param {Failed[]} [unfinished] the failures that a retry starts from
 */
async function runRestore(restore, { key, done, changed }, unfinished) {
  const report = say(t("undoing"), { isRunning: true });
  const attempt = async (/** @type {Failed[] | undefined} */ earlier) => {
    try {
      await restore(earlier);
      report(done);
    } catch (error) {
      const failures = error instanceof IncompleteError ? error.failures : [{ key, error }];
      const retry = { label: t("retry"), run: () => void runRestore(restore, { key, done, changed }, failures) };
      report(explain(error), { isError: true, action: failures.some((one) => isTransient(one.error)) ? retry : undefined });
      if (earlier === unfinished) askToDrop(failures, () => attempt(failures));
    }
    await changed();
  };
  await attempt(unfinished);
}

/** @param {string} key */
const restored = (key) => t("restored", { name: quoted(baseName(key)) });

/**
 * Make an old version current again, and report the result.
 *
 * @param {string} bucket
 * @param {import("../../s3.js").Entry} entry
 * @param {() => Promise<unknown>} changed
 */
export function restoreVersion(bucket, { key, version }, changed) {
  const copy = (/** @type {Failed[] | undefined} */ earlier) =>
    copyObject({ bucket, key, version }, { bucket, key }, { drops: deniedPart(earlier?.[0].error) });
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
      undelete(bucket, key, method, { drops: deniedPart(earlier?.[0].error) });
    const run = () => runRestore(restore, { key, done: restored(key), changed });
    await (method === "markers" ? run() : confirmRestore(bucket, key, run));
  } catch (error) {
    say(explain(error), { isError: true });
  }
}

/**
 * Undo a deletion, and report the result.
 *
 * @param {import("../../undelete.js").Deletion} deletion
 * @param {() => unknown} changed
 */
export function undo(deletion, changed) {
  const done = t("undone", { count: deletion.markers.length });
  return runRestore((earlier) => undoDeletion(deletion, earlier), { key: "", done, changed });
}

/** @param {import("../../permissions.js").Can} can */
export const canUndelete = (can) => can("s3:DeleteObjectVersion") || can(...TO_COPY_VERSIONS);
