// Share links. A link is created and copied with one click, and can then be replaced by one with another expiration.

import { createShare, revokeShare } from "../../admin.js";
import { formatFullTime, quoted } from "../../format.js";
import { copy } from "../../parts/clipboard.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { explain } from "../../parts/failure.js";
import { Choice } from "../../parts/field.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { headObject, needsCustomerKey } from "../../s3.js";
import { t } from "../../texts.js";

const HOUR_S = 3600;
const DAY_S = 24 * HOUR_S;
const WEEK_S = 7 * DAY_S;
const SPANS = /** @type {const} */ ([
  ["hour", HOUR_S],
  ["day", DAY_S],
  ["week", WEEK_S],
]);

/**
 * Create a link and copy it.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {string} [version]
 */
export async function share(bucket, key, version) {
  try {
    // A link to an SSE-C object would not work. The server reports all other problems when it creates the link.
    await headObject(bucket, key, version).catch((error) => (needsCustomerKey(error) ? Promise.reject(error) : undefined));
    await copyLink(await createShare({ bucket, key, expires_s: WEEK_S, version_id: version }));
  } catch (error) {
    say(explain(error), { isError: true });
  }
}

/** @param {Api.ShownShare} link */
function copyLink(link) {
  const time = formatFullTime(new Date(link.expires));
  const text = `${t("share.copied", { time })} ${t("share.address", { url: new URL(link.url).origin })}`;
  return copy(link.url, text, { label: t("share.change"), run: () => openDialog((close) => h(Change, { link, close })) });
}

/** @param {{link: Api.ShownShare, close: () => void}} props a link of temporary credentials has no ID */
function Change({ link, close }) {
  const { id, bucket, key, url } = link;
  const [seconds, setSeconds] = useState(String(DAY_S));
  const options = SPANS.map(([name, length]) => /** @type {[string, string]} */ ([String(length), t(`span.${name}`)]));
  const run = async () => {
    const next = await createShare({ bucket, key, expires_s: Number(seconds), version_id: link.version_id ?? undefined });
    if (id) await revokeShare(id);
    await copyLink(next);
  };
  return h(
    Dialog,
    { title: t("share"), action: t("copy-link"), close, run },
    h("p", null, t("share.about", { name: quoted(key) })),
    h("p", { class: "command share-link" }, h("code", { tabIndex: 0 }, url)),
    h("p", { class: "quiet" }, t("share.public-url")),
    h(Choice, { label: t("share.for"), value: seconds, options, onChange: setSeconds }),
    h("p", { class: "quiet" }, t(id ? "share.replaces" : "share.temporary")),
  );
}
