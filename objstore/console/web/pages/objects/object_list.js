// What is in a folder of a bucket. The address holds folder, filter and order, so that Back, reload and a sent link work.

import { search } from "../../admin.js";
import { s3Uri } from "../../commands.js";
import { quoted } from "../../format.js";
import { Button, LinkButton } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Field } from "../../parts/field.js";
import { Menu } from "../../parts/menu.js";
import { Name } from "../../parts/name.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { Search } from "../../parts/search.js";
import { say } from "../../parts/toast.js";
import { mayListVersions, useAllowed } from "../../permissions.js";
import { h, useEffect, useState } from "../../preact.js";
import { RequestError } from "../../request.js";
import { go, href } from "../../router.js";
import { createFolder, listObjects, listVersions, versioningOf } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { pagesAt } from "../../listing_at_time.js";
import { t } from "../../texts.js";
import { Contents } from "../buckets/growth.js";
import { OBJECT_ACTIONS, ObjectTable } from "./object_table.js";
import { openMoment, Past } from "../recovery/folder_at_time.js";
import { Path } from "../common/breadcrumbs.js";
import { restoreTab, useRecovery } from "../recovery/recoverability.js";
import { Unlisted } from "./listing_denied.js";
import { DropZone, UploadMenu } from "../uploads/file_selection.js";

/** @typedef {import("../../router.js").Place} Place */
/** @typedef {import("../../s3.js").Listing & {total?: number}} Listing `total` counts all matches of a search */

const PAGE_ROWS = 200;
const ROWS_MAX = 1000;
/** Pages that hold old versions only are passed over, so many at a time. */
const PAGES_PASSED = 10;
/** A user with one of these gets the link to the settings. */
const SETTINGS_ACTIONS = ["s3:PutBucketPolicy", "s3:PutBucketVersioning", "s3:PutLifecycleConfiguration", "s3:DeleteBucket"];

/**
 * Ask for what the address says.
 *
 * @param {Place} place
 * @param {number} limit
 * @param {AbortSignal} signal
 * @returns {Promise<Listing>}
 */
async function load({ bucket, key: folder, query }, limit, signal) {
  const { find = "", has, order, deleted, after, at } = query;
  const prefix = folder + find;
  const start = Object.fromEntries(new URLSearchParams(after));
  if (!at && (has || order)) {
    const wanted = /** @type {"name" | "newest" | "largest"} */ (order ?? "name");
    const page = await search({ bucket, prefix, contains: has, order: wanted, limit, after: start.after }, signal);
    const objects = page.objects.map((one) => ({ ...one, modified: new Date(one.modified) }));
    return { folders: [], objects, next: page.next ? { after: page.next } : undefined, total: page.found };
  }
  const page = await (at
    ? loadPast(bucket, new Date(at), { prefix, signal })
    : deleted
      ? loadLatest(bucket, { prefix, limit, after: start, signal })
      : listObjects(bucket, { prefix, limit, after: start, signal }));
  // An empty object named like the folder only marks it. One with content is listed.
  return { ...page, objects: page.objects.filter(({ key, size }) => key !== folder || size > 0) };
}

/**
 * List current objects with those that are deleted. Old versions of the others come along, and are left out.
 *
 * @param {string} bucket
 * @param {{prefix: string, limit: number, after: Record<string, string>, signal: AbortSignal}} asked
 */
async function loadLatest(bucket, { prefix, limit, after, signal }) {
  /** @type {Listing} */
  const sum = { folders: [], objects: [], next: after };
  const withContent = new Set();
  for (let page = 0; page < PAGES_PASSED && sum.next && sum.folders.length + sum.objects.length < limit; page += 1) {
    const { folders, objects, next } = await listVersions(bucket, { prefix, limit: ROWS_MAX, after: sum.next, signal });
    sum.folders.push(...folders);
    sum.objects.push(...objects.filter(({ isLatest }) => isLatest));
    for (const { key, isMarker } of objects) if (!isMarker) withContent.add(key);
    sum.next = next;
  }
  withContent.add(sum.next?.["key-marker"]); // Its versions may be on the next page.
  return { ...sum, objects: sum.objects.map((entry) => ({ ...entry, isLost: !withContent.has(entry.key) })) };
}

/**
 * List what was there at a moment.
 *
 * @param {string} bucket
 * @param {Date} at
 * @param {{prefix: string, signal: AbortSignal}} asked
 */
async function loadPast(bucket, at, asked) {
  /** @type {Listing} */
  const sum = { folders: [], objects: [], next: undefined };
  let pages = 0;
  for await (const { folders, objects, next } of pagesAt(bucket, at, asked)) {
    sum.folders.push(...folders);
    sum.objects.push(...objects);
    sum.next = next;
    pages += 1;
    if (pages === PAGES_PASSED || sum.folders.length + sum.objects.length >= ROWS_MAX) break;
  }
  return sum;
}

/** @param {{place: Place}} props */
export function Page({ place }) {
  const { bucket, key: folder, query } = place;
  const [limit, setLimit] = useState(PAGE_ROWS);
  const question = [bucket, folder, ...["find", "has", "order", "deleted", "after", "at"].map((name) => query[name])];
  const loaded = useLoaded((signal) => load(place, limit, signal), [...question, limit]);
  useEffect(() => setLimit(PAGE_ROWS), question);
  const can = useAllowed(bucket, { prefix: folder }, OBJECT_ACTIONS);
  const mayWrite = can("s3:PutObject");
  const hasVersions = useHasVersions(bucket, folder);
  const mayCreateFolder = useAllowed(bucket, { key: `${folder}*/` }, ["s3:PutObject"])("s3:PutObject");
  const name = folder ? folder.split("/").at(-2) || "/" : bucket;
  const isNowhere = loaded.error instanceof RequestError && loaded.error.code === "NoSuchBucket";
  const isClosed = loaded.error instanceof RequestError && loaded.error.code === "AccessDenied";
  const isAbsent = isNowhere || isClosed;
  const readOnly = !mayWrite && !can("s3:DeleteObject") && t(can("s3:GetObject") ? "read-only" : "list-only");
  const isBare = !loaded.data?.folders.length && !loaded.data?.objects.length && !loaded.data?.next;
  return h(
    DropZone,
    { bucket, folder, mayWrite, changed: loaded.reload },
    h(Path, { bucket, folder }),
    h(
      Heading,
      {
        title: h(Name, null, name),
        name,
        about: isAbsent ? "" : folder ? readOnly : [h(Contents, { bucket, at: loaded.at }), readOnly],
      },
      h(Button, { kind: "quiet", icon: "copy", label: t("copy-uri"), onClick: () => void copy(s3Uri(bucket, folder)) }),
      mayCreateFolder &&
        h(
          Button,
          { icon: "folderPlus", onClick: () => openDialog((close) => h(NewFolder, { bucket, folder, close })) },
          t("folder.new"),
        ),
      !folder && !isNowhere && h(BucketLinks, { bucket }),
      mayWrite && h(UploadMenu, { bucket, folder }),
    ),
    !isAbsent && h(Toolbar, { place, hasVersions, reload: loaded.reload }),
    !isAbsent && query.has && hasVersions && h("p", { class: "search-further quiet" }, t("search.omits-deleted")),
    !isAbsent && query.find && !isBare && h("p", { class: "search-further" }, h(SearchLink, { place })),
    isClosed
      ? h(Unlisted, { bucket, folder, mayWrite, key: folder })
      : showLoaded(loaded, (listing) =>
          query.at
            ? [
                h(Past, { place, listing, can, reload: loaded.reload }),
                listing.next && h("p", { class: "more quiet" }, t("more.filter")),
              ]
            : isBare
              ? h(Nothing, { place, mayWrite })
              : [
                  h(ObjectTable, { place, listing, can, reload: loaded.reload, key: question.join("\n") }),
                  h(More, { place, listing, limit, setLimit }),
                ],
        ),
  );
}

/** @param {{bucket: string}} props */
function BucketLinks({ bucket }) {
  const can = useAllowed(bucket, {}, [...SETTINGS_ACTIONS, "s3:ListBucketSnapshots", "s3:ListBucket"]);
  const tab = (/** @type {string} */ name) => href("settings", bucket, "", { tab: name });
  return [
    can("s3:ListBucketSnapshots") && h(LinkButton, { icon: "camera", href: tab("snapshots") }, t("nav.snapshots")),
    SETTINGS_ACTIONS.some((action) => can(action))
      ? h(LinkButton, { icon: "settings", href: tab("") }, t("settings"))
      : can("s3:ListBucket") && h(LinkButton, { icon: "activity", href: tab("changes") }, t("tab.changes")),
  ];
}

/**
 * Return whether a folder may have versions that the user can list. It may if the versioning state is unknown.
 *
 * @param {string} bucket
 * @param {string} folder
 */
function useHasVersions(bucket, folder) {
  const load = async () => (await versioningOf(bucket)) !== "Off" && mayListVersions(bucket, folder);
  return useLoaded(load, [bucket, folder]).data ?? false;
}

/** @param {{place: Place, hasVersions: boolean, reload: () => Promise<void>}} props */
function Toolbar({ place, hasVersions, reload }) {
  const { bucket, key: folder, query } = place;
  const recovery = useRecovery(bucket, folder);
  const to = (/** @type {Record<string, string | undefined>} */ change) =>
    href("browse", bucket, folder, { ...query, after: undefined, ...change });
  const { order = "", deleted = "", has = "" } = query;
  const orders = /** @type {const} */ ([
    ["", "order.name"],
    ["newest", "order.newest"],
    ["largest", "order.largest"],
  ]);
  const [, chosen] = orders.find(([name]) => name === order) ?? orders[0];
  return h(
    "div",
    { class: "toolbar" },
    h(Search, {
      value: query.find ?? "",
      label: t("objects.find"),
      onInput: (find) => go(to({ find, has: "" }), { replace: true }),
    }),
    has && h("a", { class: "chip", href: to({ has: "" }), title: t("remove") }, t("contains", { name: quoted(has) }), " ×"),
    h("span", { class: "space" }),
    h(Button, { kind: "quiet", icon: "retry", label: t("reload"), onClick: () => void reload() }),
    h(Menu, {
      label: t("order"),
      icon: "sort",
      text: t(chosen),
      actions: orders.map(([name, text]) => ({
        text: t(text),
        isChosen: name === order,
        run: () => go(to({ order: name, deleted: "", at: "" })),
      })),
    }),
    !hasVersions &&
      recovery?.mayRestore &&
      h(LinkButton, { kind: "quiet", icon: "restore", href: restoreTab(recovery) }, t("deletions")),
    hasVersions && [
      h(
        Button,
        {
          key: "deleted",
          kind: "quiet",
          icon: "restore",
          pressed: Boolean(deleted),
          onClick: () => go(to({ deleted: deleted ? "" : "1", order: "", has: "", at: "" })),
        },
        t("deleted.show"),
      ),
      h(
        Button,
        { key: "past", kind: "quiet", icon: "clock", pressed: Boolean(query.at), onClick: () => openMoment(place) },
        t("past.open"),
      ),
    ],
  );
}

/** @param {{place: Place}} props */
const SearchLink = ({ place: { bucket, key, query } }) =>
  h(
    LinkButton,
    { icon: "search", href: href("browse", bucket, key, { has: query.find }) },
    t("search-everywhere", { name: quoted(query.find) }),
  );

/** @param {{place: Place, mayWrite: boolean}} props */
function Nothing({ place, mayWrite }) {
  const { find, has } = place.query;
  if (find) return h(Empty, { icon: "search", title: t("nothing-begins", { name: quoted(find) }) }, h(SearchLink, { place }));
  if (has) return h(Empty, { icon: "search", title: t("nothing-contains", { name: quoted(has) }) });
  return h(Empty, { icon: "upload", title: t("nothing-here") }, mayWrite && h("p", null, t("nothing-here.about")));
}

/** @param {{place: Place, listing: Listing, limit: number, setLimit: (limit: number) => void}} props */
function More({ place: { bucket, key, query }, listing: { objects, next, total }, limit, setLimit }) {
  if (!next && !query.after) return null;
  const after = String(new URLSearchParams(Object.entries(next ?? {}).filter(([, value]) => value)));
  return h(
    "div",
    { class: "more" },
    total !== undefined && h("p", { class: "quiet", role: "status" }, t("search.shown", { count: objects.length, total })),
    next &&
      (limit < ROWS_MAX
        ? h(Button, { onClick: () => setLimit(limit === PAGE_ROWS ? 600 : ROWS_MAX) }, t("more"))
        : h("a", { class: "button plain", href: href("browse", bucket, key, { ...query, after }) }, t("more.next"))),
  );
}

/** @param {{bucket: string, folder: string, close: () => void}} props */
function NewFolder({ bucket, folder, close }) {
  const [name, setName] = useState("");
  const run = async () => {
    const key = `${folder}${name.trim().replace(/\/+$/, "")}/`;
    await createFolder(bucket, key);
    say(t("folder.created", { name: quoted(name) }));
    go(href("browse", bucket, key));
  };
  return h(
    Dialog,
    { title: t("folder.new"), action: t("create"), close, run, isReady: Boolean(name.replaceAll("/", "").trim()) },
    h(Field, { label: t("name"), value: name, onInput: setName, autofocus: true }),
  );
}
