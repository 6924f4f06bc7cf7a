// Restores of one object. A copy is reversible only while versioning is enabled; otherwise it replaces the null version.

import { copyObject } from "../copying.js";
import { baseName, quoted } from "../format.js";
import { Dialog, openDialog } from "../parts/dialog.js";
import { explain } from "../parts/failure.js";
import { confirm } from "../parts/settings.js";
import { say } from "../parts/toast.js";
import { TO_COPY_VERSIONS } from "../permissions.js";
import { h } from "../preact.js";
import { RequestError } from "../request.js";
import { versioningOf } from "../s3.js";
import { t } from "../texts.js";
import { undelete, undeleteMethod } from "../undelete.js";
import { folderOf, isFinal, Kept, readRecovery } from "./recovery.js";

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
 * Make an old version current again, and report the result. If the user cannot copy its tags, ask whether to drop them.
 *
 * @param {string} bucket
 * @param {import("../s3.js").Entry} entry
 * @param {() => Promise<unknown>} changed
 */
export function restoreVersion(bucket, { key, version }, changed) {
  const copy = async (dropsTags = false) => {
    const report = say(t("undoing"), { isRunning: true });
    try {
      await copyObject({ bucket, key, version }, { bucket, key }, { dropsTags });
      report(t("restored", { name: quoted(baseName(key)) }));
    } catch (error) {
      report(explain(error), { isError: true });
      if (!dropsTags && error instanceof RequestError && error.code === "TagsDenied") {
        const about = t("restore.without-tags.about", { name: quoted(key) });
        confirm({ title: t("version.restore"), about, action: t("restore.without-tags"), run: () => copy(true) });
      }
    }
    await changed();
  };
  return confirmRestore(bucket, key, () => copy());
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
    const run = async () => {
      await undelete(bucket, key, method);
      say(t("restored", { name: quoted(baseName(key)) }));
      await changed();
    };
    await (method === "markers" ? run() : confirmRestore(bucket, key, run));
  } catch (error) {
    say(explain(error), { isError: true });
  }
}

/** @param {import("../permissions.js").Can} can */
export const canUndelete = (can) => can("s3:DeleteObjectVersion") || can(...TO_COPY_VERSIONS);
