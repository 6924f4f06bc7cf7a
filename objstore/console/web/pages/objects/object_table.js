// The rows of a folder, and what can be done with those that are selected.

import { copyCommand, copyUri, downloadCommand } from "../../commands.js";
import { baseName, formatBytes, formatFullTime, formatTime, visible } from "../../format.js";
import { onRowKey } from "../../keyboard.js";
import { Button, LinkButton } from "../../parts/button.js";
import { fileIcon } from "../../parts/file_icon.js";
import { Icon } from "../../parts/icon.js";
import { Menu } from "../../parts/menu.js";
import { Name } from "../../parts/name.js";
import { useAllowed } from "../../permissions.js";
import { h, useRef, useState } from "../../preact.js";
import { href } from "../../router.js";
import { address } from "../../s3.js";
import { t } from "../../texts.js";
import { Count } from "./folder_size.js";
import { checkDownload, downloadAction } from "./download.js";
import { openMove, openRename } from "./move_and_copy.js";
import { removeObjects } from "./object_deletion.js";
import { canUndelete, restoreDeleted } from "../recovery/object_restore.js";
import { share } from "./share_dialog.js";
import { downloadZip } from "./zip_download.js";

/** @typedef {import("../../s3.js").Entry} Entry */
/** @typedef {import("../../router.js").Place} Place */
/** @typedef {{id: string, entry?: Entry}} RowData a folder has no entry */
/** @typedef {import("../../permissions.js").Can} Can */

export const OBJECT_ACTIONS = [
  ...["s3:GetObject", "s3:PutObject", "s3:DeleteObject"],
  ...["s3:GetObjectVersion", "s3:DeleteObjectVersion"],
];

/** @param {RowData} row */
const scopeOf = ({ id, entry }) => (entry ? { key: id } : { prefix: id });

/**
 * Where deleted objects are shown, Delete removes all versions.
 *
 * @param {Place} place
 */
const deletesVersions = ({ query }) => Boolean(query.deleted) && !query.has && !query.order;

/**
 * @param {Place} place
 * @param {Can} can
 */
const offers = (place, can) => ({
  mayRead: can("s3:GetObject"),
  mayDelete: can(deletesVersions(place) ? "s3:DeleteObjectVersion" : "s3:DeleteObject"),
  mayMove: can("s3:GetObject", "s3:DeleteObject") && !place.query.deleted,
});

/**
 * Return what selected rows stand for.
 *
 * @param {RowData[]} rows
 * @returns {import("../../deletion.js").Selection}
 */
const selectionOf = (rows) => ({
  keys: rows.filter(({ entry }) => entry).map(({ id }) => id),
  folders: rows.filter(({ entry }) => !entry).map(({ id }) => id),
});

/** @param {{place: Place, listing: import("../../s3.js").Listing, can: Can, reload: () => Promise<void>}} props */
export function ObjectTable({ place, listing, can, reload }) {
  const { bucket, key: folder, query } = place;
  /** @type {RowData[]} */
  const rows = [...listing.folders.map((id) => ({ id })), ...listing.objects.map((entry) => ({ id: entry.key, entry }))];
  const isCut = Boolean(listing.next || query.after);
  const { chosen, isAll, toggle, toggleAll, extend, clear } = useSelection(rows, isCut);
  const selected = rows.filter(({ id }) => chosen.has(id));
  const selection = isAll ? { keys: [], folders: [folder + (query.find ?? "")], contains: query.has } : selectionOf(selected);
  const changed = () => (clear(), reload());
  const how = { withVersions: deletesVersions(place) };
  const onlyRow = selected.length === 1 && !isAll ? scopeOf(selected[0]) : undefined;
  const { mayRead, mayDelete, mayMove } = offers(place, useAllowed(bucket, onlyRow, OBJECT_ACTIONS, can));
  const remove = (/** @type {RowData[]} */ some) => void removeObjects(bucket, selectionOf(some), changed, how);
  return h(
    "div",
    { class: "table-frame" },
    h(
      "table",
      { class: "rows objects" },
      h("caption", { class: "unseen" }, t("objects")),
      h(Head, { isSome: selected.length > 0, isEvery: selected.length === rows.length, toggleAll }),
      h(
        "tbody",
        {
          onKeyDown: (/** @type {KeyboardEvent} */ event) =>
            onRowKey(event, {
              select: (at) => toggle(at, event.shiftKey),
              remove: (at) => mayDelete && remove(selected.length ? selected : [rows[at]]),
            }),
        },
        rows.map((row, at) =>
          h(Row, {
            place,
            row,
            isChosen: chosen.has(row.id),
            toggle: (/** @type {boolean} */ isRange) => toggle(at, isRange),
            can,
            changed,
            listing,
            remove: () => remove([row]),
            key: row.id + (row.entry ? "" : "\n"),
          }),
        ),
      ),
    ),
    selected.length > 0 &&
      h(SelectionBar, {
        bucket,
        folder,
        selected,
        selection,
        isAll,
        mayRead,
        clear,
        extend: isCut && selected.length === rows.length ? extend : undefined,
        move: mayMove && !isAll ? () => openMove(bucket, selection, folder, changed) : undefined,
        remove: mayDelete ? () => void removeObjects(bucket, selection, changed, how) : undefined,
      }),
  );
}

/**
 * Which rows are chosen. Shift extends to the row that was chosen last.
 *
 * @param {RowData[]} rows
 * @param {boolean} isCut whether the folder holds more than the rows
 */
function useSelection(rows, isCut) {
  const [chosen, setChosen] = useState(/** @type {Set<string>} */ (new Set()));
  const [isAll, setAll] = useState(false);
  const last = useRef(0);
  const set = (/** @type {Set<string>} */ next) => {
    setChosen(next);
    setAll(false);
  };
  const toggle = (/** @type {number} */ at, /** @type {boolean} */ isRange) => {
    const next = new Set(chosen);
    const isOn = !chosen.has(rows[at].id);
    const [from, to] = isRange ? [Math.min(at, last.current), Math.max(at, last.current)] : [at, at];
    for (const { id } of rows.slice(from, to + 1))
      if (isOn) next.add(id);
      else next.delete(id);
    last.current = at;
    set(next);
  };
  return {
    chosen,
    isAll: isAll && isCut,
    toggle,
    toggleAll: () => set(new Set(chosen.size === rows.length ? [] : rows.map(({ id }) => id))),
    extend: () => setAll(true),
    clear: () => set(new Set()),
  };
}

/** @param {{isSome: boolean, isEvery: boolean, toggleAll: () => void}} props */
const Head = ({ isSome, isEvery, toggleAll }) =>
  h(
    "thead",
    null,
    h(
      "tr",
      null,
      h(
        "th",
        { scope: "col", class: "check" },
        h("input", {
          type: "checkbox",
          "aria-label": t("select.all"),
          checked: isEvery,
          indeterminate: isSome && !isEvery,
          onChange: toggleAll,
        }),
      ),
      h("th", { scope: "col" }, t("name")),
      h("th", { scope: "col", class: "number" }, t("size")),
      h("th", { scope: "col", class: "time" }, t("modified")),
      h("th", { scope: "col", class: "tools" }, h("span", { class: "unseen" }, t("actions"))),
    ),
  );

/**
 * @param {{place: Place, row: RowData, isChosen: boolean, toggle: (isRange: boolean) => void, can: Can,
 *   remove: () => void, listing: import("../../s3.js").Listing, changed: () => Promise<void>}} props
 */
function Row({ place, row, isChosen, toggle, can, remove, listing, changed }) {
  const { id, entry } = row;
  const { bucket, key: folder, query } = place;
  // A search finds objects anywhere below the folder: there their whole way is shown.
  const name = ((query.has || query.order) && id.slice(folder.length)) || baseName(id);
  const to = entry
    ? href("object", bucket, id, { version: entry.isMarker ? entry.version : "" })
    : href("browse", bucket, id, { deleted: query.deleted });
  const isGone = entry?.isMarker;
  return h(
    "tr",
    { class: `${isChosen ? "chosen" : ""} ${isGone ? "gone" : ""}` },
    h(
      "td",
      { class: "check" },
      h("input", {
        type: "checkbox",
        "aria-label": t("select", { name: visible(name) }),
        checked: isChosen,
        onClick: (/** @type {MouseEvent} */ event) => toggle(event.shiftKey),
      }),
    ),
    h(
      "th",
      { scope: "row" },
      isGone
        ? h(
            "span",
            { class: "row-link" },
            h(Icon, { name: fileIcon(id) }),
            h(Name, null, name),
            h("span", { class: "state" }, t("deleted.state")),
          )
        : h(
            "a",
            { class: "row-link", href: to },
            h(Icon, { name: entry ? fileIcon(id) : "folder" }),
            h(Name, null, name),
            entry && entry.size > 0 && id.endsWith("/") && h("span", { class: "state wide-only" }, t("folder.object")),
          ),
    ),
    h("td", { class: "number" }, entry ? !isGone && formatBytes(entry.size) : h(Count, { bucket, folder: id, listing })),
    h(
      "td",
      { class: "time" },
      entry &&
        h("time", { dateTime: entry.modified.toISOString(), title: formatFullTime(entry.modified) }, formatTime(entry.modified)),
    ),
    h(
      "td",
      { class: "tools" },
      !isGone
        ? h(RowMenu, { place, row, name, can, remove, changed })
        : entry.isLost
          ? h("span", { class: "quiet" }, t("deleted.lost"))
          : canUndelete(can) &&
            h(Button, { icon: "restore", onClick: () => void restoreDeleted(bucket, id, changed) }, t("restore")),
    ),
  );
}

/**
 * The row's own permissions are checked when the user first reaches its menu. Until then, those of the folder apply.
 *
 * @param {{place: Place, row: RowData, name: string, can: Can, remove: () => void, changed: () => unknown}} props
 */
function RowMenu({ place, row, name, can, remove, changed }) {
  const { bucket, key: folder } = place;
  const { id, entry } = row;
  const [isReached, setReached] = useState(false);
  const canHere = useAllowed(bucket, isReached ? scopeOf(row) : undefined, OBJECT_ACTIONS, can);
  const { mayRead, mayDelete, mayMove } = offers(place, canHere);
  const mayRename = mayMove && (can("s3:PutObject") || canHere("s3:PutObject"));
  const selection = selectionOf([row]);
  const zip = () => void downloadZip(bucket, id, selection);
  const reach = () => setReached(true);
  const menu = h(Menu, {
    label: t("actions-for", { name: visible(name) }),
    actions: [
      mayRead && (entry ? downloadAction(bucket, id) : { text: t("download.zip"), icon: "download", run: zip }),
      mayRead && entry && { text: t("copy-link"), icon: "link", run: () => void share(bucket, id) },
      copyUri(bucket, id),
      mayRead && { ...copyCommand(downloadCommand(bucket, id, !entry)), text: t("copy-command"), icon: "copy" },
      mayRename && { text: t("rename"), icon: "file", run: () => openRename(bucket, selection, changed) },
      mayMove && { text: t("move.open"), icon: "folder", run: () => openMove(bucket, selection, folder, changed) },
      mayDelete && { text: t("delete"), icon: "trash", isDanger: true, run: remove },
    ],
  });
  return h("div", { onPointerDown: reach, onClick: reach }, menu);
}

/**
 * @param {{bucket: string, folder: string, selected: RowData[], selection: import("../../deletion.js").Selection, isAll: boolean,
 *   mayRead: boolean, clear: () => void, extend?: () => void, move?: () => void, remove?: () => void}} props
 */
function SelectionBar({ bucket, folder, selected, selection, isAll, mayRead, clear, extend, move, remove }) {
  const bytes = selected.reduce((sum, { entry }) => sum + (entry?.size ?? 0), 0);
  const [only] = selected;
  const isOne = !isAll && selected.length === 1 && only.entry && !only.entry.isMarker;
  const isFiltered = selection.contains || selection.folders[0] !== folder;
  return h(
    "div",
    { class: "selection", role: "toolbar", "aria-label": t("selection") },
    h(Button, { kind: "quiet", icon: "close", label: t("select.none"), onClick: clear }),
    h(
      "p",
      { role: "status" },
      isAll ? t(isFiltered ? "selected.matching" : "selected.everything") : t("selected", { count: selected.length }),
      bytes > 0 && !isAll && h("span", { class: "quiet" }, ` · ${formatBytes(bytes)}`),
    ),
    extend && !isAll && h(Button, { kind: "quiet", onClick: extend }, t("select.everything")),
    h("span", { class: "space" }),
    mayRead && isOne
      ? h(
          LinkButton,
          {
            kind: "quiet",
            icon: "download",
            label: t("download"),
            href: address(bucket, only.id),
            download: true,
            onClick: () => checkDownload(bucket, only.id),
          },
          t("download"),
        )
      : mayRead &&
        h(
          Button,
          {
            kind: "quiet",
            icon: "download",
            label: t("download"),
            onClick: () => void downloadZip(bucket, folder, selection),
          },
          t("download"),
        ),
    move && h(Button, { kind: "quiet", icon: "folder", label: t("move.open"), onClick: move }, t("move.open")),
    remove && h(Button, { kind: "quiet", icon: "trash", label: t("delete"), onClick: remove }, t("delete")),
  );
}
