// The Metrics page: requests, latency, traffic and filesystem usage over time.

import { readMetrics } from "../../admin.js";
import { formatBytes, formatFullTime, formatNumber, formatTime } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { h } from "../../preact.js";
import { go, href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { useRepeated } from "../../state/polling.js";
import { t } from "../../texts.js";
import { bytesPerSecond, LatencyChart, milliseconds, RequestsChart, TrafficChart, UsageChart } from "./charts.js";

const LOOK_MS = 30_000;
const SPANS = /** @type {const} */ (["hour", "day", "month"]);

/** @param {{since: string, node: string}} past of one node, which has a name where there are several */
const sinceWhen = ({ since, node }) =>
  t(node ? "metrics.of" : "metrics.since", { time: formatFullTime(new Date(since)), node });

/** @param {{place: import("../../router.js").Place}} props */
export function Page({ place: { query } }) {
  const span = SPANS.find((name) => name === query.span) ?? "hour";
  const loaded = useLoaded((signal) => readMetrics(span, signal), [span]);
  useRepeated(loaded.reload, LOOK_MS);
  const to = (/** @type {Record<string, string>} */ change) =>
    go(href("metrics", "", "", { ...query, ...change }), { replace: true });
  return h(
    "div",
    { class: "page" },
    h(
      Heading,
      {
        title: t("nav.metrics"),
        name: t("nav.metrics"),
        about: loaded.data && sinceWhen(loaded.data),
      },
      SPANS.map((name) =>
        h(Button, { key: name, kind: "quiet", pressed: name === span, onClick: () => to({ span: name }) }, t(`span.${name}`)),
      ),
      h(Button, { pressed: Boolean(query.table), onClick: () => to({ table: query.table ? "" : "1" }) }, t("as-table")),
    ),
    showLoaded(loaded, ({ points, step_s }) => {
      if (points.length < 2)
        return h(Empty, { icon: "metrics", title: t("metrics.none") }, h("p", null, t("metrics.none.about")));
      if (query.table) return h(Table, { points, step_s });
      return h(
        "div",
        { class: "charts" },
        [RequestsChart, LatencyChart, TrafficChart, UsageChart].map((chart) => h(chart, { points, step_s })),
      );
    }),
  );
}

/** @param {{points: Api.Point[], step_s: number}} props */
function Table({ points, step_s }) {
  const columns = /** @type {const} */ ([
    "metrics.requests",
    "metrics.errors",
    "metrics.time",
    "metrics.in",
    "metrics.out",
    "metrics.stored",
  ]);
  return h(
    "table",
    { class: "rows" },
    h("caption", { class: "unseen" }, t("nav.metrics")),
    h(
      "thead",
      null,
      h(
        "tr",
        null,
        h("th", { scope: "col" }, t("metrics.at")),
        columns.map((text) => h("th", { scope: "col", class: "number", key: text }, t(text))),
      ),
    ),
    h(
      "tbody",
      null,
      points.toReversed().map((point) => {
        const cells = [
          formatNumber(point.requests),
          formatNumber(point.errors),
          milliseconds(point.requests ? point.seconds / point.requests : 0),
          bytesPerSecond(point.bytes_in / step_s),
          bytesPerSecond(point.bytes_out / step_s),
          formatBytes(point.used_bytes),
        ];
        return h(
          "tr",
          { key: point.at },
          h("th", { scope: "row", title: formatFullTime(new Date(point.at)) }, formatTime(new Date(point.at))),
          cells.map((text, at) => h("td", { class: "number", "data-label": t(columns[at]), key: at }, text)),
        );
      }),
    ),
  );
}
