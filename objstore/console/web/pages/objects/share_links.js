// All links that were given out, each with the way to end it.

import { createShare, listShares, revokeShare } from "../../admin.js";
import { formatFullTime, formatTime, visible } from "../../format.js";
import { Button } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { explain } from "../../parts/failure.js";
import { Name } from "../../parts/name.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { say } from "../../parts/toast.js";
import { h } from "../../preact.js";
import { href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { session } from "../../state/session.js";
import { t } from "../../texts.js";

export function Page() {
  const loaded = useLoaded((signal) => listShares(signal), []);
  const about = t(session.get()?.user?.is_temporary ? "share.temporary" : "share.none.about");
  return h(
    "div",
    { class: "page" },
    h(Heading, { title: t("nav.shares"), name: t("nav.shares") }),
    showLoaded(loaded, ({ shares }) =>
      shares.length
        ? h(Table, { shares, reload: loaded.reload })
        : h(Empty, { icon: "link", title: t("share.none") }, h("p", null, about)),
    ),
  );
}

/** @param {{shares: Api.ShownShare[], reload: () => Promise<void>}} props */
const Table = ({ shares, reload }) =>
  h(
    "table",
    { class: "rows" },
    h("caption", { class: "unseen" }, t("nav.shares")),
    h(
      "thead",
      null,
      h(
        "tr",
        null,
        h("th", { scope: "col" }, t("object")),
        h("th", { scope: "col" }, t("share.by")),
        h("th", { scope: "col" }, t("share.until")),
        h("th", { scope: "col" }, t("share.fetched")),
        h("th", { scope: "col", class: "tools" }, h("span", { class: "unseen" }, t("actions"))),
      ),
    ),
    h(
      "tbody",
      null,
      shares.map((share) => h(Row, { share, reload, key: share.id })),
    ),
  );

/** @param {{share: Api.ShownShare, reload: () => Promise<void>}} props */
function Row({ share, reload }) {
  const { id, bucket, key, url, by, expires, fetched, last_fetched: lastFetched } = share;
  const version = share.version_id ?? undefined;
  const until = new Date(expires);
  const last = lastFetched ? new Date(lastFetched) : undefined;
  const again = async () => {
    const left = Math.max(60, Math.round((until.getTime() - Date.now()) / 1000));
    const link = await createShare({ bucket, key, expires_s: left, version_id: version });
    await copy(link.url, t("share.anew"));
    await reload();
  };
  const tell = (/** @type {unknown} */ error) => void say(explain(error), { isError: true });
  const revoke = async () => {
    await revokeShare(id);
    say(t("share.revoked"), { action: { label: t("share.new"), run: () => void again().catch(tell) } });
    await reload();
  };
  return h(
    "tr",
    null,
    h(
      "th",
      { scope: "row" },
      h("a", { class: "row-link", href: href("object", bucket, key, { version }) }, h(Name, null, `${bucket}/${key}`)),
    ),
    h("td", { "data-label": t("share.by") }, h(Name, null, by)),
    h("td", { class: "time", "data-label": t("share.until"), title: formatFullTime(until) }, formatTime(until)),
    h(
      "td",
      { class: "time", "data-label": t("share.fetched"), title: last && formatFullTime(last) },
      last ? t("share.times", { count: fetched, time: formatTime(last) }) : t("share.never"),
    ),
    h(
      "td",
      { class: "tools below" },
      h(Button, { kind: "quiet", icon: "copy", label: t("copy-link.of", { name: visible(key) }), onClick: () => void copy(url) }),
      h(Button, { onClick: () => void revoke().catch(tell) }, t("revoke")),
    ),
  );
}
