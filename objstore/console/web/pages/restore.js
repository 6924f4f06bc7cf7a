// Confirmation of a restore. A restore is reversible only while versioning is enabled; otherwise it replaces the null version.

import { quoted } from "../format.js";
import { Dialog, openDialog } from "../parts/dialog.js";
import { h } from "../preact.js";
import { versioningOf } from "../s3.js";
import { t } from "../texts.js";

/**
 * Restore a version immediately if that is reversible, and ask first otherwise.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {() => Promise<void>} run
 */
export async function confirmRestore(bucket, key, run) {
  const versioning = await versioningOf(bucket);
  if (versioning === "Enabled") return run();
  openDialog((close) =>
    h(
      Dialog,
      { title: t("version.restore"), action: t("restore"), isDanger: true, close, run },
      h("p", null, quoted(key)),
      h("p", { class: "note bad" }, t(versioning === "Suspended" ? "restore.suspended" : "restore.unknown")),
    ),
  );
}
