// The overview's list of conditions that need attention, computed from admin API responses.

import { formatBytes, quoted } from "../../format.js";
import { problemText } from "../../parts/health.js";
import { href } from "../../router.js";
import { may } from "../../state/session.js";
import { t, textOr } from "../../texts.js";
import { noRedundancy, offlineNodes } from "../store/drive_cells.js";

/** @typedef {{kind: "bad" | "warn", text: string, href: string}} Alert */

const NEARLY_FULL = 0.9;
const NAMES_SHOWN = 3;

/** @type {(kind: Alert["kind"], text: string, href: string) => Alert} */
const alert = (kind, text, href) => ({ kind, text, href });

/** @param {string[]} names */
function some(names) {
  const rest = names.length - NAMES_SHOWN;
  return names.slice(0, NAMES_SHOWN).map(quoted).join(", ") + (rest > 0 ? ` ${t("transfers.more", { count: rest })}` : "");
}

/**
 * @param {Api.Problem[]} problems
 * @param {Record<string, unknown>} detailed truthy for the names of the problems that have alerts of their own
 */
export function* problemAlerts(problems, detailed) {
  for (const problem of problems.filter(({ name }) => !detailed[name])) {
    const isOfKeys = problem.name === "master-keys" && may("objstore:ListMasterKeys");
    yield alert("bad", problemText(problem), href(isOfKeys ? problem.name : "cluster"));
  }
}

/** @param {Api.BackupStatus} backup */
export function* backupAlerts({ last_failure: failure, is_overdue: isOverdue }) {
  if (isOverdue) yield alert("bad", t("backup-state.overdue"), href("backups"));
  if (failure) yield alert("warn", t(failure.outcome === "failed" ? "backups.failed" : "backups.incomplete"), href("backups"));
}

/** @param {Api.Cluster} cluster */
export function* driveAlerts({ drives }) {
  const link = href("cluster");
  const offline = drives.filter((drive) => !drive.is_up);
  const online = drives.filter((drive) => drive.is_up && drive.size_bytes);
  const full = online.filter((drive) => drive.free_bytes <= Math.max(drive.reserve_bytes, drive.size_bytes * (1 - NEARLY_FULL)));
  const failing = online.filter((drive) => drive.errors);
  const about = (/** @type {typeof drives} */ found) => ({ count: found.length, names: some(found.map((one) => one.directory)) });
  if (offline.length) yield alert("bad", t("attention.offline", about(offline)), link);
  if (full.length) yield alert("warn", t("attention.full", about(full)), link);
  if (failing.length) yield alert("warn", t("attention.errors", about(failing)), link);
  const warning = noRedundancy(drives);
  if (warning) yield alert("warn", warning, link);
}

/** @param {Api.Nodes} cluster */
export function* nodeAlerts({ nodes, next_loss: nextLoss, is_in_place: isBalanced, pace }) {
  const link = href("cluster");
  const count = offlineNodes({ nodes }).length;
  if (count) yield alert("bad", t("nodes.away", { count, all: nodes.length }), link);
  if (nextLoss !== "nothing") yield alert(nextLoss === "data" ? "bad" : "warn", t(`next-loss.${nextLoss}`), link);
  if (!isBalanced && !pace) yield alert("warn", t("moving.stopped"), link);
}

/** @param {Api.OtherJob[]} jobs */
export function* jobAlerts(jobs) {
  for (const { name, error } of jobs) {
    const job = textOr(`job.${name}`, name);
    if (error) yield alert("bad", t("attention.job", { job, error }), href("activity"));
  }
}

/** @param {Api.ScrubStatus} scrub */
export function* scrubAlerts({ state, unrecoverable: count, last }) {
  if (count) yield alert("bad", t("unrecoverable", { count }), href("scrub"));
  if (state === "paused") yield alert("warn", t("attention.scrub-paused"), href("scrub"));
  else if (last?.result === "incomplete") yield alert("warn", t("attention.scrub-incomplete"), href("scrub"));
}

/** @param {Api.Point[]} points of the last hour */
export function* trafficAlerts(points) {
  const count = points.reduce((all, point) => all + point.errors, 0);
  if (count) yield alert("warn", t("attention.server-errors", { count }), href("metrics"));
}

/** @param {Api.Bucket} bucket */
export const usedBytes = (bucket) => bucket.used_bytes ?? 0;

/** @param {Api.Bucket[]} buckets */
export function* bucketAlerts(buckets) {
  for (const bucket of buckets) {
    const { quota_bytes: bytesMax, quota_objects: objectsMax } = bucket;
    if (bucket.bytes === null) continue;
    const limits = [
      bytesMax !== null && usedBytes(bucket) >= NEARLY_FULL * bytesMax && formatBytes(bytesMax),
      objectsMax !== null && (bucket.versions ?? 0) >= NEARLY_FULL * objectsMax && t("objects.count", { count: objectsMax }),
    ];
    const limit = limits.find(Boolean);
    if (limit) yield alert("warn", t("attention.quota", { name: quoted(bucket.name), limit }), href("settings", bucket.name));
  }
  const names = buckets.filter((bucket) => bucket.is_public).map((bucket) => bucket.name);
  if (names.length) yield alert("warn", t("attention.public", { count: names.length, names: some(names) }), href("buckets"));
}

/** @param {Api.PolicyWarning[]} warnings */
export function* policyAlerts({ length: count }) {
  if (count) yield alert("warn", t("attention.policies", { count }), href("policies"));
}
