// One object: what it looks like, what is known about it, and all its versions.

import { s3Uri } from "../../commands.js";
import { baseName, formatBytes, formatDeadline, formatFullTime, quoted } from "../../format.js";
import { Button, LinkButton } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { Icon } from "../../parts/icon.js";
import { Name } from "../../parts/name.js";
import { Heading, showCurrent, showLoaded } from "../../parts/page.js";
import { useAllowed } from "../../permissions.js";
import { h } from "../../preact.js";
import { RequestError } from "../../request.js";
import { go, href } from "../../router.js";
import { address, headObject, needsCustomerKey, readTags } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { may, session } from "../../state/session.js";
import { t, textOr } from "../../texts.js";
import { openRename } from "./move_and_copy.js";
import { removeObjects } from "./object_deletion.js";
import { Path } from "../common/breadcrumbs.js";
import { Preview } from "./preview.js";
import { Protection } from "./retention.js";
import { share } from "./share_dialog.js";
import { Tags } from "./tags.js";
import { Versions } from "./versions.js";

/** @typedef {import("../../router.js").Place} Place */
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

const ACTIONS = [
  ...["s3:PutObject", "s3:DeleteObject", "s3:GetObjectVersion", "s3:DeleteObjectVersion", "s3:PutObjectTagging"],
  ...["s3:PutObjectVersionTagging", "s3:PutObjectRetention", "s3:PutObjectLegalHold", "s3:BypassGovernanceRetention"],
];

const SSE = "x-amz-server-side-encryption";
const SSE_C = `${SSE}-customer-algorithm`;

/**
 * Return an object's headers. Without the key of an SSE-C object, S3 reveals nothing but the kind of encryption.
 *
 * @type {typeof headObject}
 */
const load = (...object) =>
  headObject(...object).catch((error) => (needsCustomerKey(error) ? new Map([[SSE_C, "AES256"]]) : Promise.reject(error)));

/** @param {{place: Place}} props */
export function Page({ place: { bucket, key, query } }) {
  const { version } = query;
  const folder = key.slice(0, key.length - baseName(key).length);
  const loaded = useLoaded((signal) => load(bucket, key, version, signal), [bucket, key, version]);
  const can = useAllowed(bucket, { key }, ACTIONS);
  const mayWriteBeside = useAllowed(bucket, { prefix: folder }, ["s3:PutObject"])("s3:PutObject");
  const isThere = !loaded.error || loaded.data !== undefined;
  const isSealed = loaded.data?.has(SSE_C) ?? false;
  const isReadable = isThere && !isSealed;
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
      { title: h(Name, null, name), name, about: loaded.data && !isSealed && aboutOf(loaded.data) },
      isReadable &&
        h(
          LinkButton,
          { kind: "main", icon: "download", href: address(bucket, key, { versionId: version }), download: true },
          t("download"),
        ),
      isReadable && h(Button, { icon: "link", onClick: () => void share(bucket, key, version) }, t("copy-link")),
      isThere &&
        !version &&
        can("s3:DeleteObject") && [
          isReadable && mayWriteBeside && h(Button, { onClick: rename }, t("rename")),
          h(Button, { icon: "trash", onClick: () => void removeObjects(bucket, selection, back) }, t("delete")),
        ],
    ),
    version &&
      h("p", { class: "note" }, t("old-version"), " ", h("a", { href: href("object", bucket, key) }, t("old-version.current"))),
    h(
      "div",
      { class: "object" },
      showLoaded(loaded, (headers) => [
        isSealed
          ? h("div", { class: "preview none" }, h(Icon, { name: "lock" }), h("p", null, t("error.CustomerKeyRequired")))
          : h(Preview, {
              bucket,
              name,
              keyName: key,
              version,
              size: Number(headers.get("content-length")),
              encoding: headers.get("content-encoding"),
              key: [bucket, key, version, headers.get("etag")].join("\n"),
            }),
        h(Facts, { headers, bucket, keyName: key, version, can }),
      ]),
    ),
    h(Versions, { bucket, keyName: key, shown: version, can, changed: loaded.reload }),
  );
}

/** @param {Headers} headers */
function aboutOf(headers) {
  const modified = new Date(headers.get("last-modified") ?? "");
  return `${formatBytes(Number(headers.get("content-length")))} · ${formatFullTime(modified)}`;
}

/**
 * Return the rows for an object's encryption, replication and expiration.
 *
 * @param {Headers} headers
 * @returns {[string, string][]}
 */
function managementRows(headers) {
  const key = headers.get(`${SSE}-aws-kms-key-id`);
  const kind = headers.has(SSE_C) ? "SSE-C" : key ? "SSE-KMS" : headers.has(SSE) ? "SSE-S3" : t("none");
  /** @type {[string, string][]} */
  const rows = [[t("fact.encryption"), kind]];
  if (key) rows.push([t("master-key"), key]);
  const replication = headers.get("x-amz-replication-status");
  if (replication) rows.push([t("replication.status"), textOr(`replication.${replication}`, replication)]);
  const [, date, rule] = headers.get("x-amz-expiration")?.match(/expiry-date="([^"]*)", rule-id="([^"]*)"/) ?? [];
  if (date) rows.push([t("fact.expiration"), formatDeadline(new Date(date))], [t("fact.rule"), decodeURIComponent(rule)]);
  return rows;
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

/**
 * @param {{headers: Headers, bucket: string, keyName: string, version?: string, can: import("../../permissions.js").Can}} props
 */
function Facts({ headers, bucket, keyName, version, can }) {
  const all = [...headers];
  const known = (/** @type {typeof FACTS | typeof IDS} */ facts) =>
    facts.flatMap(([name, text]) => (headers.get(name) ? [/** @type {const} */ ([t(text), headers.get(name) ?? ""])] : []));
  const checksums = all
    .filter(([name]) => CHECKSUM.test(name))
    .map(([name, value]) => /** @type {const} */ ([name.slice("x-amz-checksum-".length).toUpperCase(), value]));
  const metadata = all
    .filter(([name]) => name.startsWith(META))
    .map(([name, value]) => /** @type {const} */ ([name.slice(META.length), decodeWord(value)]));
  // Only versioned buckets can have Object Lock. The ID keeps a change from reaching a version that was written meanwhile.
  const versionId = headers.get("x-amz-version-id") ?? version;
  const mayEdit = can(version ? "s3:PutObjectVersionTagging" : "s3:PutObjectTagging");
  const tags = useLoaded((signal) => readTags(bucket, keyName, version, signal), [bucket, keyName, version]);
  return h(
    "div",
    { class: "facts" },
    h(
      "section",
      null,
      h("h2", null, t("facts")),
      h(Addresses, { bucket, keyName, version }),
      h(List, { rows: [...known(FACTS), ...managementRows(headers)] }),
      h(List, { rows: [...known(IDS), ...checksums], isCode: true }),
      !version &&
        may("objstore:ExplainObject") &&
        h(
          LinkButton,
          { kind: "quiet", icon: "cluster", label: t("find-key.this"), href: href("cluster", "", "", { bucket, key: keyName }) },
          t("find-key.this"),
        ),
    ),
    (versionId || headers.has(SSE_C)) && h(Protection, { location: { bucket, key: keyName, version: versionId }, can }),
    metadata.length > 0 && h("section", null, h("h2", null, t("metadata")), h(List, { rows: metadata })),
    !(tags.error instanceof RequestError && tags.error.code === "AccessDenied") &&
      h(
        "section",
        null,
        h("h2", null, t("tags")),
        showCurrent(tags, (found) => h(Tags, { tags: found, bucket, keyName, version, mayEdit, changed: tags.reload })),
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
