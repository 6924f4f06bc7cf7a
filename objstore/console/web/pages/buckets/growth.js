// How much buckets grew.

import { listBuckets } from "../../admin.js";
import { formatBytes, formatNumber, formatTime } from "../../format.js";
import { h, useEffect } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";

const HOUR_MS = 3_600_000;
/** Samples are hours apart: what is so close to a day or a month is called so. */
const SPANS = /** @type {const} */ ([
  ["growth.day", 24, 4],
  ["growth.month", 30 * 24, 2 * 24],
]);

/**
 * Return the time that growth is counted over, in words.
 *
 * @param {Api.Growth} growth
 */
export function spanOf({ since }) {
  const begin = new Date(since);
  const hours = (Date.now() - begin.getTime()) / HOUR_MS;
  const span = SPANS.find(([, length, slack]) => Math.abs(hours - length) <= slack);
  return span ? t(span[0]) : t("growth.since", { time: formatTime(begin) });
}

/**
 * @param {number} value
 * @param {(value: number) => string} format
 */
const signed = (value, format) => (value < 0 ? "−" : "+") + format(Math.abs(value));

/** @param {Api.Growth} growth */
function amounts({ bytes, objects }) {
  if (!bytes && !objects) return [t("growth.none")];
  return [signed(bytes, formatBytes), `${signed(objects, formatNumber)} ${t("objects.word", { count: Math.abs(objects) })}`];
}

/**
 * A cell of the list of buckets.
 *
 * @param {{growth: Api.Growth | undefined, isShort: boolean}} props
 */
export function GrowthCell({ growth, isShort }) {
  const [first, second] = growth ? amounts(growth) : [];
  return h(
    "td",
    { class: `number growth ${isShort ? "wide-only" : ""}`, "data-span": growth && spanOf(growth) },
    first && h("span", { class: second ? "" : "quiet" }, first),
    second && h("span", { class: "quiet" }, second),
  );
}

/**
 * What is in a bucket, and how much of it is new: a line above its objects.
 *
 * @param {{bucket: string, at: Date | undefined}} props `at` tells when the objects were read
 */
export function Contents({ bucket, at }) {
  const { data, reload } = useLoaded((signal) => listBuckets({ prefix: bucket, limit: 1 }, signal), [bucket]);
  useEffect(() => {
    if (data) void reload();
  }, [at]);
  const row = data?.buckets.find(({ name }) => name === bucket);
  const { objects = null, bytes = null, growth: grown = [] } = row ?? {};
  return h(
    "span",
    { class: "contents" },
    objects !== null && bytes !== null && h("span", null, `${t("objects.count", { count: objects })}, ${formatBytes(bytes)}`),
    grown.map((growth) => h("span", { key: growth.since }, `${spanOf(growth)}: ${amounts(growth).join(", ")}`)),
  );
}
