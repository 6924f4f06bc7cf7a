// The charts of the metrics history, shared by the Metrics and Overview pages.

import { formatBytes, formatDuration } from "../../format.js";
import { Chart } from "../../parts/chart.js";
import { h } from "../../preact.js";
import { numberFormat, t } from "../../texts.js";

/** @typedef {{points: Api.Point[], step_s: number}} History at least two points */

const DAY_S = 86_400;

/** @param {number} value */
const perSecond = (value) => t("per-second", { count: numberFormat({ maximumSignificantDigits: 2 }).format(value) });

/** @param {number} seconds */
export const milliseconds = (seconds) => `${numberFormat({ maximumSignificantDigits: 2 }).format(seconds * 1000)} ms`;

/** @param {number} bytes */
export const bytesPerSecond = (bytes) => t("speed", { size: formatBytes(bytes) });

/**
 * @param {Api.Point[]} points
 * @param {Exclude<keyof Api.Point, "at">} field
 */
const sum = (points, field) => points.reduce((all, point) => all + point[field], 0);

/**
 * @param {Api.Point[]} points
 * @param {import("../../texts.js").TextKey} name
 * @param {(point: Api.Point) => number} value
 */
const line = (points, name, value) => ({
  name: t(name),
  samples: points.map((point) => ({ at: new Date(point.at), value: value(point) })),
});

/** @param {History} props */
export const RequestsChart = ({ points, step_s }) =>
  h(Chart, {
    step_s,
    title: t("metrics.requests"),
    format: perSecond,
    summary: t("metrics.requests.sum", { count: sum(points, "requests"), errors: sum(points, "errors") }),
    lines: [
      line(points, "metrics.requests", (point) => point.requests / step_s),
      line(points, "metrics.errors", (point) => point.errors / step_s),
    ],
  });

/** @param {History} props */
export const LatencyChart = ({ points, step_s }) =>
  h(Chart, {
    step_s,
    title: t("metrics.time"),
    format: milliseconds,
    summary: t("metrics.time.sum", { time: milliseconds(sum(points, "seconds") / (sum(points, "requests") || 1)) }),
    lines: [line(points, "metrics.time", (point) => point.seconds / (point.requests || 1))],
  });

/** @param {History} props */
export const TrafficChart = ({ points, step_s }) =>
  h(Chart, {
    step_s,
    isBytes: true,
    title: t("metrics.bytes"),
    format: bytesPerSecond,
    summary: t("metrics.bytes.sum", { in: formatBytes(sum(points, "bytes_in")), out: formatBytes(sum(points, "bytes_out")) }),
    lines: [
      line(points, "metrics.in", (point) => point.bytes_in / step_s),
      line(points, "metrics.out", (point) => point.bytes_out / step_s),
    ],
  });

/** @param {History} props */
export function UsageChart({ points, step_s }) {
  const [first, last] = [points[0], points[points.length - 1]];
  const growth = last.used_bytes - first.used_bytes;
  const seconds = (new Date(last.at).getTime() - new Date(first.at).getTime()) / 1000;
  const untilFull = growth > 0 ? (last.free_bytes / growth) * seconds : 0;
  const size = formatBytes(last.used_bytes);
  return h(Chart, {
    step_s,
    isBytes: true,
    title: t("metrics.stored"),
    format: formatBytes,
    summary: untilFull > DAY_S ? t("metrics.full", { size, time: formatDuration(untilFull) }) : t("metrics.used", { size }),
    lines: [line(points, "metrics.stored", (point) => point.used_bytes)],
  });
}
