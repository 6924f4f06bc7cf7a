// The Overview page: health, capacity, traffic and connection details. Each part appears only if the user may read its source.

import {
  listBuckets,
  listPolicyWarnings,
  readActivity,
  readCapacity,
  readCluster,
  readHealth,
  readMetrics,
  readNodes,
} from "../../admin.js";
import { formatBytes, formatFullTime } from "../../format.js";
import { Button } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { Failure } from "../../parts/failure.js";
import { HEALTH_KINDS } from "../../parts/health.js";
import { Icon } from "../../parts/icon.js";
import { Name } from "../../parts/name.js";
import { Heading, showLoaded, Waiting } from "../../parts/page.js";
import { h } from "../../preact.js";
import { href } from "../../router.js";
import { readScrub } from "../../scrub.js";
import { useLoaded } from "../../state/loading.js";
import { useRepeated } from "../../state/polling.js";
import { isCluster, may, useSession } from "../../state/session.js";
import { t } from "../../texts.js";
import { Healing, repairsOf } from "../store/background_jobs.js";
import {
  backupAlerts,
  bucketAlerts,
  driveAlerts,
  jobAlerts,
  nodeAlerts,
  policyAlerts,
  problemAlerts,
  scrubAlerts,
  trafficAlerts,
  usedBytes,
} from "./alerts.js";
import { RequestsChart, TrafficChart } from "./charts.js";
import { schemeWords } from "../store/drive_cells.js";
import { contentsOf, Space } from "./space_usage.js";
import { Summary } from "./summary.js";

/** @typedef {import("../../preact.js").ComponentChildren} Children */
/** @template T @typedef {import("../../state/loading.js").Loaded<T>} Loaded */

const REFRESH_MS = 15_000;
/** For sources whose cost grows with the number of buckets. */
const SLOW_REFRESH_MS = 120_000;

/**
 * Load a source and keep it fresh. Its data is null if the user may not read it.
 *
 * @template T
 * @param {boolean} isAllowed
 * @param {(signal: AbortSignal) => Promise<T>} read
 */
function useSource(isAllowed, read, refresh_ms = REFRESH_MS) {
  const loaded = useLoaded(async (signal) => (isAllowed ? read(signal) : null), [isAllowed]);
  useRepeated(loaded.reload, refresh_ms);
  return loaded;
}

/**
 * @param {boolean} withContents
 * @param {AbortSignal} signal
 */
async function listAllBuckets(withContents, signal) {
  /** @type {Api.Bucket[]} */
  const all = [];
  for (let after = /** @type {string | null} */ (""); after !== null; ) {
    const page = await listBuckets({ after, limit: 1000, with_contents: withContents || undefined }, signal);
    all.push(...page.buckets);
    after = page.next;
  }
  return all;
}

export function Page() {
  const isOperator = may("objstore:GetCluster");
  const cluster = useSource(isOperator, readCluster);
  const health = useSource(isOperator, readHealth);
  const nodes = useSource(isOperator && isCluster(), readNodes);
  const activity = useSource(may("objstore:GetActivity"), readActivity);
  const scrub = useSource(may("objstore:GetActivity"), readScrub);
  const metrics = useSource(may("objstore:GetMetrics"), (signal) => readMetrics("hour", signal));
  const capacity = useSource(isOperator, readCapacity, SLOW_REFRESH_MS);
  const buckets = useSource(true, (signal) => listAllBuckets(!isOperator, signal), SLOW_REFRESH_MS);
  const warnings = useSource(may("iam:ListPolicies"), listPolicyWarnings, SLOW_REFRESH_MS);
  const sources = [cluster, health, nodes, activity, scrub, metrics, buckets, warnings];
  const refresh = () => [...sources, capacity].forEach((source) => void source.reload());
  const server = useSession()?.server;
  const jobs = activity.data?.jobs ?? [];
  const space = capacity.data?.breakdown;
  const isHealing = repairsOf(jobs).length > 0;
  const backup = health.data?.backup;
  const detailed = { scrub: scrub.data?.unrecoverable, nodes: nodes.data, jobs: activity.data, backup };
  const alerts = [
    ...(scrub.data ? scrubAlerts(scrub.data) : []),
    ...(nodes.data ? nodeAlerts(nodes.data) : []),
    ...(cluster.data ? driveAlerts(cluster.data) : []),
    ...problemAlerts(health.data?.problems ?? [], detailed),
    ...(backup ? backupAlerts(backup) : []),
    ...(activity.data ? jobAlerts([...activity.data.jobs, ...activity.data.other_jobs]) : []),
    ...trafficAlerts(metrics.data?.points ?? []),
    ...bucketAlerts(buckets.data ?? []),
    ...policyAlerts(warnings.data ?? []),
  ];
  return h(
    "div",
    { class: "page overview" },
    h(
      Heading,
      { title: t("nav.overview"), name: t("nav.overview") },
      h(Button, { icon: "retry", onClick: refresh }, t("reload")),
    ),
    h(
      "div",
      { class: "tiles" },
      isOperator
        ? [
            tile("overview.health", health, (data) => h(Health, { report: data, cluster: cluster.data })),
            tile("overview.stored", capacity, (data) => h(Stored, data)),
            tile("space.available", capacity, (data) => h(Capacity, data)),
          ]
        : tile("overview.own", buckets, (data) => h(Stored, totalsOf(data))),
    ),
    server?.is_dev && h("p", { class: "note warn" }, t(server.has_dev_keys ? "attention.dev" : "attention.dev.own-keys")),
    h(Healing, { jobs }),
    (!isHealing || alerts.length > 0 || sources.some(({ error }) => error)) && h(Attention, { alerts, sources, refresh }),
    space && h(Space, { contents: space.contents, space }),
    !isOperator && buckets.data?.some(({ contents }) => contents) && h(Space, { contents: contentsOf(buckets.data) }),
    metrics.data && h(Traffic, metrics.data),
    h(Connection, null),
  );
}

/**
 * @template T
 * @param {import("../../texts.js").TextKey} title
 * @param {Loaded<T | null>} loaded
 * @param {(data: T) => Children} draw
 */
const tile = (title, loaded, draw) =>
  h(
    "section",
    { class: "tile" },
    h("h2", null, t(title)),
    showLoaded(loaded, (data) => data && draw(data)),
  );

/** @param {{report: Api.HealthReport, cluster?: Api.Cluster | null}} props */
function Health({ report, cluster }) {
  const { health, backup } = report;
  const [all, count] = [cluster?.drives.length ?? 0, cluster?.drives.filter((drive) => !drive.is_up).length];
  return [
    h("p", { class: `figure ${HEALTH_KINDS[health]}` }, t(health === "healing" ? health : `overview.${health}`)),
    cluster && h("p", null, count ? t("drives.away", { count, all }) : t("drives.all", { count: all })),
    h(Summary, { report }),
    cluster && h("p", { class: "quiet" }, schemeWords(cluster.scheme)),
    backup && h("p", { class: "quiet" }, h("a", { href: href("backups") }, lastBackup(backup))),
  ];
}

/** @param {Api.BackupStatus} backup */
const lastBackup = ({ finished }) =>
  finished ? t("overview.backup", { time: formatFullTime(new Date(finished)) }) : t("backup-state.none");

/** @param {Api.Bucket[]} buckets */
const totalsOf = (buckets) => ({
  stored_bytes: buckets.reduce((all, bucket) => all + usedBytes(bucket), 0),
  objects: buckets.reduce((all, bucket) => all + (bucket.objects ?? 0), 0),
  buckets: buckets.filter((bucket) => bucket.objects !== null).length,
});

/** @param {{stored_bytes: number, objects: number, buckets: number} & Partial<Api.Capacity>} props */
const Stored = ({ stored_bytes: bytes, objects, buckets, physical_bytes: physical, is_physical_partial: isPartial }) => [
  h("p", { class: "figure" }, formatBytes(bytes)),
  h("p", null, t("overview.objects", { objects, buckets })),
  physical !== undefined &&
    h(
      "p",
      null,
      t(isPartial ? "overview.sizes.partial" : "overview.sizes", {
        logical: formatBytes(bytes),
        physical: formatBytes(physical),
      }),
    ),
  h("p", { class: "quiet" }, t(physical === undefined ? "overview.stored.about" : "overview.sizes.about")),
];

/** @param {Api.Capacity} props */
function Capacity({ size_bytes: size, free_bytes: free, breakdown: space }) {
  const [small, large] = [space?.available_small_bytes, space?.available_bytes].map((one) =>
    typeof one === "number" ? formatBytes(one) : "",
  );
  const about = [t("space.available.about"), small !== large ? t("space.available.small", { size: small }) : ""];
  return [
    h("p", { class: "figure" }, large ? `≈ ${large}` : t("overview.unknown")),
    h("p", { class: "quiet" }, large ? about.join(" ") : t("space.available.unknown")),
    h("progress", { value: size - free, max: size || 1, "aria-label": t("drive.used") }),
    h("p", { class: "quiet" }, t("overview.used", { free: formatBytes(free), size: formatBytes(size) })),
  ];
}

/**
 * "No issues" appears only after every source has loaded: a failed check is not a passed one.
 *
 * @param {{alerts: import("./alerts.js").Alert[], sources: Loaded<unknown>[], refresh: () => void}} props
 */
function Attention({ alerts, sources, refresh }) {
  const error = sources.find((source) => source.error)?.error;
  const isComplete = sources.every((source) => source.data !== undefined);
  const none = may("objstore:GetCluster") ? t("attention.none") : t("attention.none.partial");
  const rows = ["bad", "warn"].flatMap((kind) => alerts.filter((alert) => alert.kind === kind));
  return h(
    "section",
    null,
    h("h2", null, t("attention")),
    error && h(Failure, { error, retry: refresh }),
    rows.length > 0 &&
      h(
        "ul",
        { class: "lines alerts" },
        rows.map(({ kind, text, href }) =>
          h("li", { key: text }, h(Icon, { name: "warning", class: kind }), h("a", { href }, text)),
        ),
      ),
    !error && !isComplete && h(Waiting, null),
    !error && isComplete && !rows.length && h("p", { class: "note good" }, none),
  );
}

/** @param {import("./charts.js").History & {node: string}} props */
const Traffic = ({ points, step_s, node }) =>
  h(
    "section",
    null,
    h("h2", null, t(node ? "overview.traffic.node" : "overview.traffic", { node })),
    points.length < 2
      ? h("p", { class: "note" }, t("overview.traffic.none"))
      : h("div", { class: "charts" }, h(RequestsChart, { points, step_s }), h(TrafficChart, { points, step_s })),
  );

function Connection() {
  const { server, user } = useSession() ?? {};
  const rows = /** @type {const} */ ([
    ["overview.endpoint", server?.s3_url],
    ["overview.region", server?.region],
    ["overview.account", user?.account_id],
    ["overview.version", server?.version],
  ]);
  return h(
    "section",
    { class: "facts" },
    h("h2", null, t("overview.connection")),
    h(
      "dl",
      null,
      rows.map(([label, value = ""]) =>
        h(
          "div",
          { class: "copyable", key: label },
          h("dt", null, t(label)),
          h(
            "dd",
            null,
            h(Name, null, value),
            h(Button, { kind: "quiet", icon: "copy", label: t("copy.of", { name: t(label) }), onClick: () => void copy(value) }),
          ),
        ),
      ),
    ),
  );
}
