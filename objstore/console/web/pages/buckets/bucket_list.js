// All buckets with what is in them.

import { listBuckets, mayI } from "../../admin.js";
import { copyCommand, copyUri, createBucketCommand } from "../../commands.js";
import { formatBytes, formatNumber, formatTime, quoted, visible } from "../../format.js";
import { onRowKey } from "../../keyboard.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Field, Switch } from "../../parts/field.js";
import { Icon } from "../../parts/icon.js";
import { Menu } from "../../parts/menu.js";
import { Name } from "../../parts/name.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { Search } from "../../parts/search.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { go, href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { may, useSession } from "../../state/session.js";
import { t, textOr } from "../../texts.js";
import { ByName, prefixHref } from "./open_by_name.js";
import { FirstSteps } from "./client_examples.js";
import { GrowthCell, spanOf } from "./growth.js";

const PAGE_ROWS = 200;
const REQUEST_ROWS_MAX = 1000;
const RIGHTS = ["s3:DeleteBucket", "s3:ListBucketSnapshots"];
const ARROWS = { ascending: " ↑", descending: " ↓", none: " ↕" };
const RIGHTS_ROWS = 50;
const CREATE_RIGHTS = ["s3:CreateBucket", "s3:PutBucketVersioning", "s3:PutBucketObjectLockConfiguration"];
const NAME = /^(?!.*\.\.)[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$/;

/**
 * Return the first `count` buckets, which may take several requests.
 *
 * @param {string} prefix
 * @param {number} count
 * @param {AbortSignal} signal
 */
async function firstBuckets(prefix, count, signal) {
  /** @type {Api.Buckets} */
  const sum = { buckets: [], next: "" };
  while (sum.next !== null && sum.buckets.length < count) {
    const limit = Math.min(count - sum.buckets.length, REQUEST_ROWS_MAX);
    const page = await listBuckets({ prefix, after: sum.next, limit }, signal);
    sum.buckets.push(...page.buckets);
    sum.next = page.next;
  }
  return sum;
}

/**
 * Return the answers for `RIGHTS` by bucket name.
 *
 * @param {string[]} names
 * @param {AbortSignal} signal
 */
async function readRights(names, signal) {
  /** @type {Map<string, boolean[]>} */
  const found = new Map();
  for (let at = 0; at < names.length; at += RIGHTS_ROWS) {
    const some = names.slice(at, at + RIGHTS_ROWS);
    const answers = await mayI(some.flatMap((bucket) => RIGHTS.map((action) => ({ action, bucket }))), signal);
    for (const name of some) found.set(name, answers.splice(0, RIGHTS.length));
  }
  return found;
}

/** @param {{bucket: Api.Bucket}} props */
function AccessBadge({ bucket }) {
  const text = bucket.is_public ? "access.public" : bucket.honors_object_acls ? "access.objects" : "access.private";
  return h("span", { class: `state ${text === "access.private" ? "" : "warn"}` }, t(text));
}

/** @param {{place: import("../../router.js").Place}} props */
export function Page({ place }) {
  const prefix = place.query.find ?? "";
  const [limit, setLimit] = useState(PAGE_ROWS);
  const { order = "" } = place.query;
  const sign = { largest: -1, smallest: 1 }[order];
  const count = sign ? Infinity : limit;
  const loaded = useLoaded((signal) => firstBuckets(prefix, count, signal), [prefix, count]);
  const change = (/** @type {Record<string, string>} */ query) =>
    go(href("buckets", "", "", { ...place.query, ...query }), { replace: true });
  const create = () => openDialog((close) => h(CreateBucket, { close }));
  const seesAll = may("s3:ListAllMyBuckets");
  const isBare = loaded.data?.buckets.length === 0 && !prefix;
  return h(
    "div",
    { class: "page" },
    h(
      Heading,
      { title: t("nav.buckets"), name: t("nav.buckets") },
      may("s3:CreateBucket") && h(Button, { kind: "main", icon: "plus", onClick: create }, t("bucket.create")),
    ),
    !isBare &&
      h(
        "div",
        { class: "toolbar" },
        h(Search, {
          value: prefix,
          label: t("bucket.find"),
          onInput: (find) => change({ find }),
        }),
      ),
    showLoaded(loaded, ({ buckets, next }) => {
      if (isBare) return seesAll && h(NoBuckets, { create });
      if (!buckets.length) return h(Empty, { icon: "search", title: t("nothing-begins", { name: quoted(prefix) }) });
      const sorted = sign ? buckets.toSorted((one, other) => sign * ((one.bytes ?? -1) - (other.bytes ?? -1))) : buckets;
      return [
        h(Table, { buckets: sorted.slice(0, limit), order, sort: (order) => change({ order }), reload: loaded.reload }),
        (next || buckets.length > limit) &&
          h("div", { class: "more" }, h(Button, { onClick: () => setLimit(limit + PAGE_ROWS) }, t("more"))),
        h("p", { class: "quiet footnote" }, t("bucket.size.about")),
      ];
    }),
    !seesAll && loaded.data && h(ByName, { listed: loaded.data.buckets.map(({ name }) => name) }),
  );
}

/** @param {{text: string, sorted?: "ascending" | "descending", isNumber?: boolean, onClick: () => void}} props */
const SortHeader = ({ text, sorted, isNumber, onClick }) =>
  h(
    "th",
    { scope: "col", class: isNumber ? "number" : "", "aria-sort": sorted },
    h("button", { type: "button", class: "sort", onClick }, text, h("span", { "aria-hidden": true }, ARROWS[sorted ?? "none"])),
  );

/** @param {{buckets: Api.Bucket[], order: string, sort: (order: string) => void, reload: () => Promise<void>}} props */
function Table({ buckets, order, sort, reload }) {
  const names = useSession()?.user?.is_root ? [] : buckets.map(({ name }) => name);
  const rights = useLoaded((signal) => readRights(names, signal), [names.join()]);
  const rightsOf = (/** @type {Api.Bucket} */ { name }) => (names.length ? (rights.data?.get(name) ?? []) : [true, true]);
  const bySize = order === "largest" ? "descending" : order === "smallest" ? "ascending" : undefined;
  const spans = buckets.find(({ growth }) => growth.length)?.growth ?? [];
  return h(
    "table",
    { class: "rows buckets" },
    h("caption", { class: "unseen" }, t("nav.buckets")),
    h(
      "thead",
      null,
      h(
        "tr",
        null,
        h(SortHeader, { text: t("name"), sorted: bySize ? undefined : "ascending", onClick: () => sort("") }),
        h("th", { scope: "col", class: "number" }, t("objects")),
        h(SortHeader, {
          text: t("size"),
          sorted: bySize,
          isNumber: true,
          onClick: () => sort(order === "largest" ? "smallest" : "largest"),
        }),
        spans.map((span, at) =>
          h("th", { scope: "col", class: `number ${at < spans.length - 1 ? "wide-only" : ""}`, key: span.since }, spanOf(span)),
        ),
        h("th", { scope: "col" }, t("access")),
        h("th", { scope: "col", class: "wide-only" }, t("versioning")),
        h("th", { scope: "col", class: "wide-only" }, t("created")),
        h("th", { scope: "col", class: "tools" }, h("span", { class: "unseen" }, t("actions"))),
      ),
    ),
    h(
      "tbody",
      {
        onKeyDown: (/** @type {KeyboardEvent} */ event) =>
          onRowKey(event, { remove: (row) => rightsOf(buckets[row])[0] && openBucketDeletion(buckets[row], reload) }),
      },
      buckets.map((bucket) => h(Row, { bucket, spans, rights: rightsOf(bucket), reload, key: bucket.name })),
    ),
  );
}

/** @param {{bucket: Api.Bucket, spans: Api.Growth[], rights: boolean[], reload: () => Promise<void>}} props */
function Row({ bucket, spans, rights: [mayDelete, maySeeSnapshots], reload }) {
  const { name, objects, bytes, snapshot_bytes: kept, quota_bytes: quota, prefixes = [] } = bucket;
  const start = prefixHref(name, prefixes.length === 1 ? prefixes[0] : "");
  return h(
    "tr",
    null,
    h(
      "th",
      { scope: "row" },
      h("a", { class: "row-link", href: start }, h(Icon, { name: "bucket" }), h(Name, null, name)),
    ),
    h(
      "td",
      { class: "number", "data-unit": t("objects.word", { count: objects ?? 0 }) },
      objects === null ? "" : formatNumber(objects),
    ),
    h(
      "td",
      { class: "number" },
      bytes === null ? "" : formatBytes(bytes),
      kept ? h("span", { class: "quiet" }, ` ${t("bucket.snapshot-bytes", { size: formatBytes(kept) })}`) : null,
      quota !== null && h("span", { class: "quiet" }, ` / ${formatBytes(quota)}`),
    ),
    spans.map(({ since }, at) =>
      h(GrowthCell, {
        growth: bucket.growth.find((growth) => growth.since === since),
        isShort: at < spans.length - 1,
        key: since,
      }),
    ),
    h("td", null, h(AccessBadge, { bucket })),
    h("td", { class: "wide-only" }, bucket.versioning !== null && textOr(`versioning.${bucket.versioning || "Off"}`, "")),
    h("td", { class: "wide-only" }, formatTime(new Date(bucket.created))),
    h(
      "td",
      { class: "tools" },
      h(Menu, {
        label: t("actions-for", { name: visible(name) }),
        actions: [
          { text: t("open"), icon: "folder", href: start },
          copyUri(name),
          maySeeSnapshots && { text: t("nav.snapshots"), icon: "camera", href: href("settings", name, "", { tab: "snapshots" }) },
          { text: t("settings"), icon: "settings", href: href("settings", name) },
          mayDelete && { text: t("bucket.delete"), icon: "trash", isDanger: true, run: () => openBucketDeletion(bucket, reload) },
        ],
      }),
    ),
  );
}

/** @param {{create: () => void}} props */
function NoBuckets({ create }) {
  const { server } = useSession() ?? {};
  return h(
    Empty,
    { icon: "bucket", title: t("bucket.none") },
    h("p", null, t("bucket.none.about")),
    may("s3:CreateBucket") && h(Button, { kind: "main", icon: "plus", onClick: create }, t("bucket.create")),
    may("s3:CreateBucket") && h(FirstSteps, { url: server?.s3_url ?? "" }),
  );
}

/** @param {{close: () => void}} props */
function CreateBucket({ close }) {
  const [name, setName] = useState("");
  const [hasLock, setLock] = useState(false);
  const isWrong = name.length > 2 && !NAME.test(name);
  const isChecked = !useSession()?.user?.is_root && NAME.test(name);
  const questions = CREATE_RIGHTS.map((action) => ({ action, bucket: name, is_new: true }));
  const { data: rights } = useLoaded(async (signal) => (isChecked ? mayI(questions, signal) : []), [name]);
  const [isDenied, isLockDenied] = [rights?.[0] === false, hasLock && rights?.slice(1).includes(false)];
  const run = async () => {
    // S3 makes a bucket again for its owner, who would take old objects for new ones.
    const { buckets } = await listBuckets({ prefix: name, limit: 1 });
    if (buckets[0]?.name === name) throw new Error(t("error.BucketAlreadyOwnedByYou"));
    const { createBucket } = await import("../../s3.js");
    await createBucket(name, hasLock);
    say(t("bucket.created", { name: quoted(name) }), { action: copyCommand(createBucketCommand(name, hasLock)) });
    go(href("browse", name));
  };
  return h(
    Dialog,
    { title: t("bucket.create"), action: t("create"), close, run, isReady: NAME.test(name) && !isDenied && !isLockDenied },
    h(Field, {
      label: t("name"),
      value: name,
      onInput: setName,
      autofocus: true,
      hint: t("bucket.name-rule"),
      problem: isWrong ? t("bucket.name-rule") : isDenied ? t("bucket.create.denied") : "",
    }),
    h(Switch, { label: t("lock.enable"), hint: t("lock.create.about"), checked: hasLock, onChange: setLock }),
    hasLock && h("p", { class: "note warn" }, isLockDenied ? t("lock.create.denied") : t("lock.permanent")),
  );
}

/**
 * Load the deletion dialog on demand, which keeps it and the S3 client out of the first page.
 *
 * @type {typeof import("./bucket_deletion.js").openBucketDeletion}
 */
const openBucketDeletion = (bucket, changed) =>
  void import("./bucket_deletion.js").then(
    (module) => module.openBucketDeletion(bucket, changed),
    () => say(t("error.upgraded"), { isError: true }),
  );
