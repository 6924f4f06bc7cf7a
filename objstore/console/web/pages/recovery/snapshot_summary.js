// The Snapshots page: a summary of each bucket's snapshots, which links to the bucket's Snapshots tab.

import { listBuckets } from "../../admin.js";
import { formatBytes, formatTime, quoted } from "../../format.js";
import { LinkButton } from "../../parts/button.js";
import { explain } from "../../parts/failure.js";
import { Name } from "../../parts/name.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { Search } from "../../parts/search.js";
import { KeyTable } from "../../parts/table.js";
import { h } from "../../preact.js";
import { go, href } from "../../router.js";
import { listSnapshots } from "../../snapshots.js";
import { useLoaded } from "../../state/loading.js";
import { may } from "../../state/session.js";
import { t } from "../../texts.js";

/** Each row takes a request of its own. */
const PAGE_ROWS = 25;

/**
 * @param {string} bucket
 * @param {AbortSignal} signal
 */
async function loadRow(bucket, signal) {
  const name = h(Name, null, bucket);
  try {
    const { snapshots, retained_bytes: retained } = await listSnapshots(bucket, signal);
    const latest = snapshots.at(-1);
    const count = t("snapshot.count", { count: snapshots.length });
    const link = h("a", { href: href("settings", bucket, "", { tab: "snapshots" }) }, name);
    return [link, count, latest && formatTime(new Date(latest.created)), retained > 0 && formatBytes(retained)];
  } catch (error) {
    return [name, h("span", { class: "quiet" }, explain(error)), "", ""];
  }
}

/** @param {{place: import("../../router.js").Place}} props */
export function Page({ place }) {
  const { find = "", after = "" } = place.query;
  const load = async (/** @type {AbortSignal} */ signal) => {
    const { buckets, next } = await listBuckets({ prefix: find, after, limit: PAGE_ROWS }, signal);
    return { rows: await Promise.all(buckets.map(({ name }) => loadRow(name, signal))), next };
  };
  const loaded = useLoaded(load, [find, after]);
  const title = t("nav.snapshots");
  const columns = [title, t("snapshot.latest"), t("snapshot.retained")];
  const none = may("s3:ListAllMyBuckets") ? t("bucket.none") : t("bucket.none.own");
  const onInput = (/** @type {string} */ text) => go(href("snapshots", "", "", { find: text }), { replace: true });
  return h(
    "div",
    { class: "page" },
    h(Heading, { title, name: title, about: t("snapshot.about") }),
    h("div", { class: "toolbar" }, h(Search, { value: find, label: t("bucket.find"), onInput })),
    showLoaded(loaded, ({ rows, next }) => [
      rows.length
        ? h(KeyTable, { caption: title, first: t("bucket"), columns, rows })
        : h(Empty, { icon: "camera", title: find ? t("nothing-begins", { name: quoted(find) }) : none }),
      next && h(LinkButton, { href: href("snapshots", "", "", { find, after: next }) }, t("snapshot.next-page")),
    ]),
  );
}
