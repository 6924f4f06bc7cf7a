// The deleted keys that a point-in-time restore can bring back, newest first.

import { listDeletedKeys } from "../../data_services.js";
import { formatFullTime, quoted, visible } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Name } from "../../parts/name.js";
import { Search } from "../../parts/search.js";
import { ItemList, reportFailure } from "../../parts/settings.js";
import { TO_COPY_VERSIONS } from "../../permissions.js";
import { h, useEffect, useState } from "../../preact.js";
import { go } from "../../router.js";
import { t, timeFormat } from "../../texts.js";
import { showStatus } from "../bucket_settings/missing_permissions.js";
import { openRestoreForm, revise, useRevised } from "./bucket_restore.js";
import { folderOf, restoreTab } from "./recoverability.js";
import { reviewRestore } from "./restore_job.js";

/** The server lists in key order, and examines about 500 versions for a page. One scan reads this many pages. */
const PAGES_MAX = 20;
const ROWS_MAX = 500;

/**
 * Scan a range of keys, and return its newest deletions.
 *
 * @param {{bucket: string, prefix: string, after: string}} start
 * @param {AbortSignal} signal
 */
async function scan(start, signal) {
  let page = await listDeletedKeys(start, signal);
  const keys = page.keys;
  for (let pages = 1; pages < PAGES_MAX && page.next !== null; pages += 1) {
    page = await listDeletedKeys({ ...start, after: page.next }, signal);
    keys.push(...page.keys);
  }
  keys.sort((one, other) => Date.parse(other.deleted) - Date.parse(one.deleted));
  return { ...page, keys: keys.slice(0, ROWS_MAX), count: keys.length };
}

/** @param {import("../bucket_settings/missing_permissions.js").SectionProps & {prefix: string}} props */
export function Deletions({ bucket, can, prefix }) {
  const [after, setAfter] = useState("");
  useEffect(() => setAfter(""), [prefix]);
  const loaded = useRevised((signal) => scan({ bucket, prefix, after }, signal), [bucket, prefix, after]);
  const filter = (/** @type {string} */ typed) => go(restoreTab({ bucket, prefix: typed }), { replace: true });
  const mayRestore = can(...TO_COPY_VERSIONS);
  return [
    h(Search, { value: prefix, label: t("objects.find"), onInput: filter }),
    showStatus(loaded, ({ keys, count, next, can_restore_key: isExact }) => [
      (after || next) &&
        h("p", { class: "note" }, t(`deletions.${next ? "until" : "from"}`, { name: quoted(next ?? after) })),
      h(
        ItemList,
        {
          none: t(after || next ? "deletions.none-here" : "deletions.none"),
          items: keys.map((deletion) => h(Row, { bucket, deletion, isExact, mayRestore, key: deletion.key })),
        },
        after && h(Button, { onClick: () => setAfter("") }, t("more.first")),
        next && h(Button, { onClick: () => setAfter(next) }, t("deletions.next")),
      ),
      count > keys.length && h("p", { class: "quiet" }, t("deletions.newest", { count: keys.length, total: count })),
    ]),
  ];
}

/**
 * @param {{bucket: string, deletion: Api.DeletedKey, isExact?: boolean, mayRestore: boolean}} props without `isExact`, a restore
 *   takes the key as a prefix, and its dry run shows the other keys that it would change
 */
function Row({ bucket, deletion: { key, deleted, at, allow_incomplete: allowsIncomplete }, isExact, mayRestore }) {
  const request = { bucket, at, allow_incomplete: allowsIncomplete, ...(isExact ? { key } : { prefix: key }) };
  const time = new Date(deleted);
  const shownTime = timeFormat({ dateStyle: "medium", timeStyle: "medium" }).format(time);
  const name = visible(key);
  const restore = () => reportFailure(reviewRestore(request, revise));
  const rewind = () => openRestoreForm({ bucket, prefix: folderOf(key), at });
  return h(
    "li",
    { class: "deletion" },
    h("div", null, h(Name, null, key), h("time", { class: "quiet", dateTime: deleted, title: formatFullTime(time) }, shownTime)),
    mayRestore && [
      h(Button, { kind: "quiet", icon: "clock", onClick: rewind, why: t("deletions.time.about", { name }) }, t("deletions.time")),
      h(Button, { icon: "restore", onClick: restore }, `${t("restore")}…`),
    ],
  );
}
