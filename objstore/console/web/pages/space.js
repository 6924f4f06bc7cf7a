// The overview's account of where the space goes.

import { formatBytes, formatDuration } from "../format.js";
import { h } from "../preact.js";
import { t } from "../texts.js";

/** @typedef {{name: import("../texts.js").TextKey, bytes: number | null, about?: string, isEstimate?: boolean}} Part */

const RECENT_S = 300;

/**
 * Add up the contents of the buckets that the user may list completely.
 *
 * @param {Api.Bucket[]} buckets
 * @returns {Api.Contents}
 */
export function contentsOf(buckets) {
  const all = buckets.flatMap(({ contents }) => contents ?? []);
  const sum = (/** @type {Exclude<keyof Api.Contents, "is_estimate">} */ name) => all.reduce((sum, one) => sum + one[name], 0);
  return {
    current_bytes: sum("current_bytes"),
    noncurrent_bytes: sum("noncurrent_bytes"),
    retained_bytes: sum("retained_bytes"),
    upload_bytes: sum("upload_bytes"),
    is_estimate: all.some((one) => one.is_estimate),
  };
}

/** @type {(contents: Api.Contents) => Part[]} */
const logicalParts = ({ is_estimate: isEstimate, ...contents }) => [
  { name: "space.current", bytes: contents.current_bytes, isEstimate },
  { name: "space.noncurrent", bytes: contents.noncurrent_bytes, isEstimate, about: t("space.noncurrent.about") },
  { name: "space.retained", bytes: contents.retained_bytes, isEstimate, about: t("space.retained.about") },
  { name: "space.uploads", bytes: contents.upload_bytes },
];

/** @type {(space: Api.SpaceBreakdown) => Part[]} */
function physicalParts(space) {
  const time = formatDuration(space.trash_retention_s);
  /** @type {Part[]} */
  const saved = space.saved_bytes ? [{ name: "space.saved", bytes: -space.saved_bytes, isEstimate: true }] : [];
  return [
    ...saved,
    { name: "space.redundancy", bytes: space.redundancy_bytes, isEstimate: true, about: t("space.redundancy.about") },
    { name: "space.trash", bytes: space.trash_bytes, about: t("space.trash.about", { time }) },
    { name: "space.other", bytes: space.other_bytes },
  ];
}

/** @param {{contents: Api.Contents, space?: Api.SpaceBreakdown}} props without `space`, only the user's buckets are shown */
export function Space({ contents, space }) {
  const parts = [...logicalParts(contents), ...(space ? physicalParts(space) : [])];
  const whole = parts.reduce((sum, { bytes }) => sum + Math.max(0, bytes ?? 0), 0) || 1;
  const total = space?.total_bytes;
  const notes = [
    parts.some(({ isEstimate, bytes }) => isEstimate && bytes) && t("space.estimate"),
    total === null && t("space.unknown"),
    space && space.age_s > RECENT_S && t("space.age", { time: formatDuration(space.age_s) }),
  ].filter(Boolean);
  return h(
    "section",
    { class: "space" },
    h("h2", null, space ? t("space.title") : t("space.own")),
    h(
      "ul",
      { class: "tile" },
      parts.map((part) => h(Row, { ...part, whole, key: part.name })),
      total !== undefined && h(Row, { name: "space.total", bytes: total, whole: 0 }),
    ),
    notes.length > 0 && h("p", { class: "quiet" }, notes.join(" ")),
  );
}

/** @param {Part & {whole: number}} props */
function Row({ name, bytes, about, isEstimate, whole }) {
  const sign = `${isEstimate && bytes ? "≈ " : ""}${bytes && bytes < 0 ? "−" : ""}`;
  return h(
    "li",
    { class: whole ? "" : "total" },
    h("span", null, t(name), about && h("span", { class: "quiet" }, about)),
    whole > 0 && h("progress", { value: Math.max(0, bytes ?? 0), max: whole, "aria-hidden": true }),
    h("span", null, bytes === null ? t("overview.unknown") : sign + formatBytes(Math.abs(bytes))),
  );
}
