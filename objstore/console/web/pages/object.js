// One object: what it looks like, what is known about it, and all its versions.

import { s3Uri } from "../commands.js";
import { baseName, formatBytes, formatFullTime, quoted } from "../format.js";
import { Button, LinkButton } from "../parts/button.js";
import { copy } from "../parts/clipboard.js";
import { Name } from "../parts/name.js";
import { Heading, showCurrent, showLoaded } from "../parts/page.js";
import { h } from "../preact.js";
import { RequestError } from "../request.js";
import { go, href } from "../router.js";
import { address, headObject, readTags } from "../s3.js";
import { useLoaded } from "../state/loading.js";
import { may, session } from "../state/session.js";
import { useRights } from "../state/rights.js";
import { t } from "../texts.js";
import { openRename } from "./move.js";
import { removeObjects } from "./object_deletion.js";
import { Path } from "./path.js";
import { Preview } from "./preview.js";
import { share } from "./share.js";
import { Tags } from "./tags.js";
import { Versions } from "./versions.js";

/** @typedef {import("../router.js").Place} Place */
/** @typedef {Map<string, string>} Headers */

const META = "x-amz-meta-";
const CHECKSUM = /^x-amz-checksum-(?!type$)/;
/** Headers that are facts about the object, with the words for them. */
const FACTS = /** @type {const} */ ([
  ["content-type", "fact.type"],
  ["cache-control", "fact.cache"],
  ["content-encoding", "fact.encoding"],
  ["content-language", "fact.language"],
  ["x-amz-storage-class", "fact.class"],
]);
const IDS = /** @type {const} */ ([
  ["x-amz-version-id", "fact.version"],
  ["etag", "fact.etag"],
]);

/** @param {{place: Place}} props */
export function Page({ place: { bucket, key, query } }) {
  const { version } = query;
  const folder = key.slice(0, key.length - baseName(key).length);
  const loaded = useLoaded((signal) => headObject(bucket, key, version, signal), [bucket, key, version]);
  const { mayDelete } = useRights(bucket, { key });
  const isThere = !loaded.error || loaded.data !== undefined;
  const back = () => go(href("browse", bucket, folder));
  const name = baseName(key);
  const selection = { keys: [key], folders: [] };
  const rename = () => openRename(bucket, selection, (to) => to && go(href("object", bucket, to), { replace: true }));
  return h(
    "div",
    { class: "page" },
    h(Path, { bucket, folder, isComplete: true }),
    h(
      Heading,
      { title: h(Name, null, name), name, about: loaded.data && aboutOf(loaded.data) },
      isThere &&
        h(
          LinkButton,
          { kind: "main", icon: "download", href: address(bucket, key, { versionId: version }), download: true },
          t("download"),
        ),
      isThere &&
        h(Button, { icon: "link", onClick: () => void share(bucket, key, version) }, t("copy-link")),
      isThere &&
        !version &&
        mayDelete && [
          h(Button, { onClick: rename }, t("rename")),
          h(Button, { icon: "trash", onClick: () => void removeObjects(bucket, selection, back) }, t("delete")),
        ],
    ),
    version &&
      h("p", { class: "note" }, t("old-version"), " ", h("a", { href: href("object", bucket, key) }, t("old-version.current"))),
    h(
      "div",
      { class: "object" },
      showLoaded(loaded, (headers) => [
        h(Preview, {
          bucket,
          name,
          keyName: key,
          version,
          size: Number(headers.get("content-length")),
          key: [bucket, key, version, headers.get("etag")].join("\n"),
        }),
        h(Facts, { headers, bucket, keyName: key, version }),
      ]),
    ),
    h(Versions, { bucket, keyName: key, shown: version, changed: loaded.reload }),
  );
}

/** @param {Headers} headers */
function aboutOf(headers) {
  const modified = new Date(headers.get("last-modified") ?? "");
  return `${formatBytes(Number(headers.get("content-length")))} · ${formatFullTime(modified)}`;
}

/**
 * Decode a metadata value. S3 returns one that is not plain ASCII as an RFC 2047 encoded word.
 *
 * @param {string} value
 */
function decodeWord(value) {
  const [, encoding, text] = value.match(/^=\?UTF-8\?([QB])\?([^?]*)\?=$/) ?? [];
  if (!encoding) return value;
  try {
    if (encoding === "Q") return decodeURIComponent(text.replaceAll("%", "%25").replaceAll("_", " ").replaceAll("=", "%"));
    return new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(atob(text), (byte) => byte.charCodeAt(0)));
  } catch {
    return value;
  }
}

/** @param {{bucket: string, keyName: string, version?: string}} props */
function Addresses({ bucket, keyName, version }) {
  const segments = keyName.split("/").map(encodeURIComponent);
  // Clients resolve `.` and `..` segments unless the slashes are encoded.
  const path = segments.join(segments.some((one) => one === "." || one === "..") ? "%2F" : "/");
  const query = version ? `?versionId=${encodeURIComponent(version)}` : "";
  const rows = [
    [t("fact.key"), keyName],
    [t("fact.uri"), s3Uri(bucket, keyName)],
    [t("fact.url"), `${session.get()?.server.s3_url}/${bucket}/${path}${query}`],
  ];
  return h(
    "dl",
    null,
    rows.map(([name, value]) => {
      const button = h(Button, { kind: "quiet", icon: "copy", label: t("copy.of", { name }), onClick: () => void copy(value) });
      return h("div", { class: "copyable", key: name }, h("dt", null, name), h("dd", null, h(Name, null, value), button));
    }),
  );
}

/** @param {{headers: Headers, bucket: string, keyName: string, version?: string}} props */
function Facts({ headers, bucket, keyName, version }) {
  const all = [...headers];
  const known = (/** @type {typeof FACTS | typeof IDS} */ facts) =>
    facts.flatMap(([name, text]) => (headers.get(name) ? [/** @type {const} */ ([t(text), headers.get(name) ?? ""])] : []));
  const checksums = all
    .filter(([name]) => CHECKSUM.test(name))
    .map(([name, value]) => /** @type {const} */ ([name.slice("x-amz-checksum-".length).toUpperCase(), value]));
  const metadata = all
    .filter(([name]) => name.startsWith(META))
    .map(([name, value]) => /** @type {const} */ ([name.slice(META.length), decodeWord(value)]));
  const tags = useLoaded((signal) => readTags(bucket, keyName, version, signal), [bucket, keyName, version]);
  return h(
    "div",
    { class: "facts" },
    h(
      "section",
      null,
      h("h2", null, t("facts")),
      h(Addresses, { bucket, keyName, version }),
      h(List, { rows: known(FACTS) }),
      h(List, { rows: [...known(IDS), ...checksums], isCode: true }),
      !version &&
        may("objstore:ExplainObject") &&
        h(
          LinkButton,
          { kind: "quiet", icon: "cluster", label: t("find-key.this"), href: href("cluster", "", "", { bucket, key: keyName }) },
          t("find-key.this"),
        ),
    ),
    metadata.length > 0 && h("section", null, h("h2", null, t("metadata")), h(List, { rows: metadata })),
    !(tags.error instanceof RequestError && tags.error.code === "AccessDenied") &&
      h(
        "section",
        null,
        h("h2", null, t("tags")),
        showCurrent(tags, (found) => h(Tags, { tags: found, bucket, keyName, version, changed: tags.reload })),
      ),
  );
}

/** @param {{rows: (readonly [string, string])[], isCode?: boolean}} props */
const List = ({ rows, isCode }) =>
  h(
    "dl",
    null,
    rows.map(([name, value]) =>
      h("div", { key: name }, h("dt", null, quoted(name)), h("dd", null, isCode ? h("code", null, value) : h(Name, null, value))),
    ),
  );
