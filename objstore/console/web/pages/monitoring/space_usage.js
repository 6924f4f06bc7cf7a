// The overview's account of where the space goes.

import { formatBytes, formatDuration } from "../../format.js";
import { h } from "../../preact.js";
import { t } from "../../texts.js";

/**
 * @typedef {{name: import("../../texts.js").TextKey, bytes: number | null, about?: string, isEstimate?: boolean,
 *   isPartial?: boolean}} Part
 */

const RECENT_S = 5;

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
  const name = space.age_s > RECENT_S ? "space.saved.or-new" : "space.saved";
  /** @type {Part[]} */
  const saved = space.saved_bytes ? [{ name, bytes: -space.saved_bytes, isEstimate: true }] : [];
  return [
    ...saved,
    { name: "space.redundancy", bytes: space.redundancy_bytes, isEstimate: true, about: t("space.redundancy.about") },
    { name: "space.trash", bytes: space.trash_bytes, isPartial: space.is_partial, about: t("space.trash.about", { time }) },
    { name: "space.other", bytes: space.other_bytes, about: t("space.other.about") },
  ];
}

/** @param {{contents: Api.Contents, space?: Api.SpaceBreakdown}} props without `space`, only the user's buckets are shown */
export function Space({ contents, space }) {
  const parts = [...logicalParts(contents), ...(space ? physicalParts(space) : [])];
  const whole = parts.reduce((sum, { bytes }) => sum + Math.max(0, bytes ?? 0), 0) || 1;
  const notes = [
    parts.some(({ isEstimate, bytes }) => isEstimate && bytes) && t("space.estimate"),
    space?.is_partial && t("space.unknown"),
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
      space && h(Row, { name: "space.total", bytes: space.total_bytes, isPartial: space.is_partial, whole: 0 }),
    ),
    notes.length > 0 && h("p", { class: "quiet" }, notes.join(" ")),
  );
}

/** @param {Part & {whole: number}} props */
function Row({ name, bytes, about, isEstimate, isPartial, whole }) {
  const sign = `${isPartial ? "≥ " : ""}${isEstimate && bytes ? "≈ " : ""}${bytes && bytes < 0 ? "−" : ""}`;
  return h(
    "li",
    { class: whole ? "" : "total" },
    h("span", null, t(name), about && h("span", { class: "quiet" }, about)),
    whole > 0 && h("progress", { value: Math.max(0, bytes ?? 0), max: whole, "aria-hidden": true }),
    h("span", null, bytes === null ? t("overview.unknown") : sign + formatBytes(Math.abs(bytes))),
  );
}
