// The summary of a health report: which requests work, what the next drive failure would cost, and what to do.
// These are the sentences of `status`, from `health/summary.py`. The brief report has no limits for nodes: see `next-loss`.

import { h } from "../../preact.js";
import { t } from "../../texts.js";

/** The problems that can make requests fail although enough drives and nodes are online. */
const EXCEPTIONS = ["scrub", "catalogue", "master-keys", "rollback"];
const MEMBERS_MAX = 5;
const OFFLINE_DRIVES = /\d+ of \d+ [a-z ]+ offline/;

/** @type {(report: Api.HealthReport, ...names: string[]) => boolean} */
const has = ({ problems }, ...names) => problems.some(({ name }) => names.includes(name));

/** @param {Api.HealthReport} report */
const offlineNodes = ({ nodes }) => nodes.filter(({ state }) => !["self", "alive"].includes(state)).map((one) => one.address);

/** @param {Api.HealthReport} report */
const driveNotices = ({ problems }) => problems.flatMap(({ name, text }) => (name === "directories" ? [text] : [])).join("; ");

/** @param {Api.HealthReport} report */
const hasOfflineDrives = (report) => OFFLINE_DRIVES.test(driveNotices(report));

/** @param {Api.HealthReport} report */
const isServerDown = (report) => !report.nodes.length && has(report, "state");

/** @param {Api.HealthReport} report */
function isEtcdDamaged(report) {
  const damaged = new Set(report.problems.flatMap((one) => (one.text.includes("etcd keeps exiting") ? one.nodes : [])));
  return damaged.size > Math.max(1, (Math.min(report.nodes.length, MEMBERS_MAX) - 1) >> 1) && !offlineNodes(report).length;
}

/** @param {Api.HealthReport} report */
const hasShrunkToOneNode = ({ safety, fault_tolerance }) =>
  safety?.data_nodes === 1 && fault_tolerance?.notes.some((note) => note.includes("lowers the redundancy"));

/** @param {Api.HealthReport} report */
function requests(report) {
  if (isServerDown(report)) return t("summary.requests.no-server");
  const absent = new Set([...offlineNodes(report), ...report.problems.flatMap((one) => (one.is_blocking ? one.nodes : []))]);
  if (report.nodes.length && absent.size >= report.nodes.length) return t("summary.requests.no-node");
  if (!report.fault_tolerance) return t("summary.unknown");
  const [reads, writes] = [report.fault_tolerance.reads.drives, report.fault_tolerance.writes.drives];
  if (reads.count < 0 && writes.count < 0) return t("summary.requests.fail");
  if (reads.count < 0) {
    const isBound = report.fault_tolerance.is_lower_bound && reads.limited_by.join() === "data";
    return t(isBound && !absent.size && !hasOfflineDrives(report) ? "summary.requests.unconfirmed" : "summary.requests.no-reads");
  }
  if (writes.count < 0) {
    return t(writes.limited_by.join() === "etcd" ? "summary.requests.no-changes" : "summary.requests.no-writes");
  }
  if (has(report, ...EXCEPTIONS) || driveNotices(report).includes("cannot be")) return t("summary.requests.exceptions");
  return t(absent.size ? "summary.requests.some-nodes" : "summary.requests.work");
}

/** @param {Api.HealthReport} report */
function redundancy(report) {
  if (!report.fault_tolerance) return t("summary.unknown");
  const { no_data_loss: all, older_writes: older, reads, writes } = report.fault_tolerance;
  const [kept, keptOlder, readable, writable] = [all, older ?? all, reads, writes].map(({ drives }) => drives.count);
  const isDegraded = offlineNodes(report).length > 0 || hasOfflineDrives(report);
  const isStarting = [t("summary.step.starting"), t("summary.step.etcd-damaged")].includes(availabilityStep(report) || "");
  if (kept < 0 && isStarting) return t("summary.loss.starting");
  if (kept < 0 && isDegraded) return t("summary.loss.exceeded");
  if (kept < 0) return t(has(report, "space") ? "summary.loss.full" : "summary.loss.gone");
  const count = Math.max(1, Math.min(kept, readable, writable));
  const values = { what: t(isDegraded ? "summary.more-drives" : "summary.drives", { count }) };
  if (kept < 1) return t(keptOlder > 0 ? "summary.loss.recent" : "summary.loss.data", values);
  if (readable < 1) return t("summary.loss.requests", values);
  return t(writable < 1 ? "summary.loss.writes" : "summary.loss.survived", values);
}

/** @param {Api.HealthReport} report */
function availabilityStep(report) {
  const offline = offlineNodes(report);
  const isMajorityLost = 2 * offline.length >= report.nodes.length && has(report, "reads", "etcd");
  const without = offline.join(" --without ");
  if (offline.length) return isMajorityLost ? t("summary.step.majority", { without }) : t("summary.step.nodes");
  if (isEtcdDamaged(report)) return t("summary.step.etcd-damaged");
  if (has(report, "etcd") && has(report, "writes", "state")) return t("summary.step.etcd");
  if (report.nodes.length && has(report, "state")) return t("summary.step.starting");
  return hasOfflineDrives(report) && t(has(report, "data", "reads") ? "summary.step.many-drives" : "summary.step.drives");
}

/** @param {Api.HealthReport} report */
function nextStep(report) {
  const { health } = report;
  const steps = [
    isServerDown(report) && t("summary.step.server"),
    availabilityStep(report),
    has(report, "space") && t("summary.step.space"),
    has(report, "scrub") && t("summary.step.damage"),
  ].filter(Boolean);
  if (steps.length || health === "healthy") return steps.join(" ");
  const kept = report.fault_tolerance?.no_data_loss.drives;
  if (hasShrunkToOneNode(report)) steps.push(t("summary.step.one-node"));
  if (kept && kept.count < 0 && kept.limited_by.join() === "data") steps.push(t("summary.step.scrub"));
  if (steps.length) return steps.join(" ");
  if (health === "healing") return t("summary.step.healing");
  return t(health === "unknown" ? "summary.step.unknown" : "summary.step.problems");
}

/**
 * Return the label and the text of each line. A healthy store has no next step.
 *
 * @param {Api.HealthReport} report
 */
export const summaryOf = (report) =>
  [
    [t("summary.requests"), requests(report)],
    [t("summary.redundancy"), redundancy(report)],
    [t("summary.step"), nextStep(report)],
  ].filter(([, text]) => text);

/** @param {{report?: Api.HealthReport}} props */
export const Summary = ({ report }) =>
  report ? summaryOf(report).map(([label, text]) => h("p", { key: label }, h("strong", null, label), " ", text)) : null;
