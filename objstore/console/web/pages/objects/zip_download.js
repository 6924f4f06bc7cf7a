// ZIP downloads of folders and selections. The server writes the archive while the browser saves it.

import { formatBytes, quoted } from "../../format.js";
import { explain } from "../../parts/failure.js";
import { say } from "../../parts/toast.js";
import { send } from "../../request.js";
import { session } from "../../state/session.js";
import { t } from "../../texts.js";

/** @typedef {{objects: number, bytes: number, omitted: number, first_omitted: string, report: string}} Summary */

const FRAME = "zip";

/** An error response to a form would replace the page, so the form targets a hidden frame. */
function frame() {
  if (document.getElementById(FRAME)) return;
  const element = document.createElement("iframe");
  Object.assign(element, { id: FRAME, name: FRAME, hidden: true, title: FRAME });
  document.body.append(element);
  element.addEventListener("load", () => say(t("zip.failed"), { isError: true }));
}

/** @param {Record<string, string>} fields */
function submit(fields) {
  frame();
  const form = Object.assign(document.createElement("form"), { method: "post", action: "zip", target: FRAME });
  for (const [name, value] of Object.entries(fields))
    form.append(Object.assign(document.createElement("input"), { type: "hidden", name, value }));
  document.body.append(form);
  form.submit();
  form.remove();
}

/**
 * Start a download. A dry run comes first, because the page cannot read the response to a form.
 *
 * @param {string} bucket
 * @param {string} folder entry names are relative to it
 * @param {import("../../deletion.js").Selection} selection
 */
export async function downloadZip(bucket, folder, selection) {
  // JSON, because browsers rewrite line breaks in form fields.
  const fields = { token: session.get()?.token ?? "", selection: JSON.stringify({ ...selection, bucket, base: folder }) };
  const report = say(t("zip.preparing"), { isRunning: true });
  try {
    const body = String(new URLSearchParams({ ...fields, dry_run: "1" }));
    const headers = { "Content-Type": "application/x-www-form-urlencoded" };
    const answer = await send({ method: "POST", path: "zip", headers, body });
    const summary = /** @type {Summary} */ (JSON.parse(answer.responseText));
    const { objects, bytes, omitted, first_omitted: name, report: file } = summary;
    submit(fields);
    if (omitted) report(t("zip.omitted", { count: omitted, name: quoted(name), file }), { isError: true });
    else report(t("zip.started", { count: objects, size: formatBytes(bytes) }));
  } catch (error) {
    report(explain(error), { isError: true });
  }
}
