// A folder as it was at a moment, from the versions that the bucket keeps, and the way back to it.

import { baseName, formatBytes, formatFullTime, formatTime, formatTimeField, visible } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Field } from "../../parts/field.js";
import { fileIcon } from "../../parts/file_icon.js";
import { Icon } from "../../parts/icon.js";
import { Menu } from "../../parts/menu.js";
import { Name } from "../../parts/name.js";
import { reportFailure } from "../../parts/settings.js";
import { TO_COPY_VERSIONS } from "../../permissions.js";
import { h, useState } from "../../preact.js";
import { go, href } from "../../router.js";
import { t } from "../../texts.js";
import { downloadAction } from "../objects/download.js";
import { restoreVersion } from "./object_restore.js";
import { reviewRestore } from "./restore_job.js";

/** @typedef {import("../../s3.js").Entry} Entry */
/** @typedef {import("../../router.js").Place} Place */

/**
 * Ask which moment.
 *
 * @param {Place} place
 */
export const openMoment = (place) => openDialog((close) => h(Moment, { place, close }));

/** @param {{place: Place, close: () => void}} props */
function Moment({ place: { bucket, key, query }, close }) {
  const [time, setTime] = useState(formatTimeField(query.at ? new Date(query.at) : new Date()));
  const moment = new Date(time);
  const run = () => go(href("browse", bucket, key, { at: moment.toISOString() }));
  return h(
    Dialog,
    { title: t("past.open"), action: t("past.show"), close, run, isReady: !Number.isNaN(moment.getTime()) },
    h("p", null, t("past.about")),
    h(Field, { label: t("past.moment"), value: time, onInput: setTime, type: "datetime-local", autofocus: true }),
  );
}

/**
 * @param {{place: Place, listing: import("../../s3.js").Listing, can: import("../../permissions.js").Can,
 *   reload: () => Promise<void>}} props
 */
export function Past({ place, listing, can, reload }) {
  const [mayRead, mayWrite] = [can("s3:GetObjectVersion"), can(...TO_COPY_VERSIONS)];
  const { bucket, key: folder, query } = place;
  const at = new Date(query.at);
  const one = (/** @type {Entry} */ entry) => restoreVersion(bucket, entry, reload);
  const all = () => {
    // Listings have whole seconds, so this view includes all of the chosen second. The restore must not delete what it shows.
    const end = new Date(Math.max(at.getTime(), Math.min(new Date(at).setMilliseconds(999), Date.now())));
    reportFailure(reviewRestore({ bucket, prefix: folder, at: end.toISOString(), allow_incomplete: true }, reload));
  };
  return [
    h(
      "div",
      { class: "note past", key: "note" },
      h("p", null, t("past.shown", { time: formatFullTime(at) })),
      h("a", { class: "button plain", href: href("browse", bucket, folder) }, t("past.now")),
      mayWrite && h(Button, { icon: "restore", onClick: all }, `${t("past.restore")}…`),
    ),
    h(
      "table",
      { class: "rows objects", key: "table" },
      h("caption", { class: "unseen" }, t("objects")),
      h(Head, null),
      h(
        "tbody",
        null,
        listing.folders.map((id) =>
          h(
            "tr",
            { key: `${id}\n` },
            h(
              "th",
              { scope: "row" },
              h(Link, { to: href("browse", bucket, id, { at: query.at }), icon: "folder", name: baseName(id) }),
            ),
            h("td", { class: "number" }),
            h("td", { class: "time" }),
            h("td", { class: "tools" }),
          ),
        ),
        listing.objects.map((entry) =>
          h(Row, { bucket, entry, mayRead, restore: mayWrite ? () => void one(entry) : undefined, key: entry.key }),
        ),
      ),
    ),
  ];
}

const Head = () =>
  h(
    "thead",
    null,
    h(
      "tr",
      null,
      h("th", { scope: "col" }, t("name")),
      h("th", { scope: "col", class: "number" }, t("size")),
      h("th", { scope: "col", class: "time" }, t("modified")),
      h("th", { scope: "col", class: "tools" }, h("span", { class: "unseen" }, t("actions"))),
    ),
  );

/** @param {{to: string, icon: import("../../parts/icon.js").IconName, name: string}} props */
const Link = ({ to, icon, name }) => h("a", { class: "row-link", href: to }, h(Icon, { name: icon }), h(Name, null, name));

/** @param {{bucket: string, entry: Entry, mayRead: boolean, restore?: () => void}} props */
const Row = ({ bucket, entry: { key, version, size, modified, isLatest }, mayRead, restore }) =>
  h(
    "tr",
    null,
    h(
      "th",
      { scope: "row" },
      h(Link, { to: href("object", bucket, key, { version }), icon: fileIcon(key), name: baseName(key) }),
      !isLatest && h("span", { class: "state" }, t("past.changed")),
    ),
    h("td", { class: "number" }, formatBytes(size)),
    h(
      "td",
      { class: "time" },
      h("time", { dateTime: modified.toISOString(), title: formatFullTime(modified) }, formatTime(modified)),
    ),
    h(
      "td",
      { class: "tools" },
      mayRead &&
        h(Menu, {
          label: t("actions-for", { name: visible(baseName(key)) }),
          actions: [
            downloadAction(bucket, key, version),
            restore && !isLatest && { text: t("version.restore"), icon: "restore", run: restore },
          ],
        }),
    ),
  );
