// Uploads in parts that nobody has finished, whoever began them: they fill the bucket, and no listing of objects shows them.

import { formatBytes, formatFullTime, formatTime, quoted, visible } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { explain } from "../../parts/failure.js";
import { Name } from "../../parts/name.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { abortUpload, abortUploads, listUploads } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { ifAllowed, showStatus } from "./missing_permissions.js";

const PAGE_ROWS = 20;
const ABORT = "s3:AbortMultipartUpload";

/** @typedef {import("../../s3.js").OpenUpload} OpenUpload */

/** @param {import("./missing_permissions.js").SectionProps & {bytes: number | null, changed: () => Promise<void>}} props */
export function OpenUploads({ bucket, can, bytes, changed }) {
  const loaded = useLoaded((signal) => listUploads(bucket, "", signal), [bucket]);
  const [limit, setLimit] = useState(PAGE_ROWS);
  const mayAbort = can(ABORT);
  const again = () => Promise.all([loaded.reload(), changed()]);
  const discard = async (/** @type {OpenUpload} */ { key, id }) => {
    try {
      await abortUpload(bucket, key, id);
      say(t("uploads.discarded", { name: quoted(key) }));
    } catch (error) {
      say(explain(error), { isError: true });
    }
    await again();
  };
  const askFirst = () =>
    openDialog((close) =>
      h(
        Dialog,
        {
          title: t("uploads.discard-all"),
          action: t("discard"),
          isDanger: true,
          close,
          run: () => abortUploads(bucket).then(again),
        },
        h("p", null, t("uploads.question")),
      ),
    );
  const discardAll = h(Button, { icon: "trash", onClick: askFirst }, `${t("uploads.discard-all")}…`);
  return showStatus(loaded, (uploads) => [
    h(
      "p",
      null,
      uploads.length
        ? t(bytes === null ? "uploads.count" : "uploads.some", { count: uploads.length, size: formatBytes(bytes ?? 0) })
        : t("uploads.none"),
    ),
    uploads.length > 0 &&
      h(
        "ul",
        { class: "lines" },
        uploads.slice(0, limit).map((one) => h(Row, { upload: one, mayAbort, discard: () => void discard(one), key: one.id })),
      ),
    uploads.length > limit && h(Button, { onClick: () => setLimit(limit * 5) }, t("more")),
    uploads.length > 0 && ifAllowed(can, [ABORT], uploads.length > 1 && discardAll),
  ]);
}

/** @param {{upload: OpenUpload, mayAbort: boolean, discard: () => void}} props */
const Row = ({ upload: { key, begun }, mayAbort, discard }) =>
  h(
    "li",
    null,
    h(Name, null, key),
    h("span", { class: "quiet", title: formatFullTime(begun) }, t("uploads.since", { time: formatTime(begun) })),
    h("span", { class: "space" }),
    mayAbort && h(Button, { label: t("uploads.discard", { name: visible(key) }), onClick: discard }, t("discard")),
  );
