// What the store does by itself: repairs, sweeps, and clearing away.

import { readActivity } from "../../admin.js";
import { formatBytes, formatDuration, formatTime } from "../../format.js";
import { Icon } from "../../parts/icon.js";
import { Heading, showLoaded } from "../../parts/page.js";
import { Progress } from "../../parts/progress.js";
import { h, useRef } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { useRepeated } from "../../state/polling.js";
import { said, t, textOr } from "../../texts.js";

const LOOK_MS = 2000;

/** @param {Api.OtherJob} job */
const isBusy = ({ is_running: isRunning, left }) => isRunning && left !== 0;

/** @param {Api.OtherJob} job */
const isOnHold = ({ name, is_paused: isPaused, parts }) => isPaused || (name === "move" && parts[0]?.is_paused);

/**
 * Return the running jobs that restore redundancy.
 *
 * @param {Api.OtherJob[]} jobs
 */
export const repairsOf = (jobs) => jobs.filter((job) => ["repair", "rebuild"].includes(job.name) && isBusy(job));

/**
 * The progress of repairs, a rebuild and a rebalance, while any is running.
 *
 * @param {{jobs: Api.OtherJob[]}} props
 */
export function Healing({ jobs }) {
  const running = [...repairsOf(jobs), ...jobs.filter((job) => job.name === "move" && isBusy(job))];
  if (!running.length) return null;
  return h(
    "section",
    { class: "healing" },
    h("h2", null, t("healing")),
    h("ul", { class: "lines jobs" }, running.map((job) => h(JobRow, { job, key: job.name }))),
  );
}

export function Page() {
  const loaded = useLoaded((signal) => readActivity(signal), []);
  useRepeated(loaded.reload, LOOK_MS);
  const nodes = loaded.data?.silent.join(", ");
  const time = formatTime(loaded.at ?? new Date());
  const jobs = [...(loaded.data?.jobs ?? []), ...(loaded.data?.other_jobs ?? [])];
  const states = [
    jobs.some((job) => !isOnHold(job) && (isBusy(job) || job.error)) && t("activity.busy"),
    jobs.some(isOnHold) && t("activity.paused"),
    nodes && t("activity.silent", { nodes }),
  ];
  const about = states.filter(Boolean).join(" ") || t("activity.idle", { time });
  return h(
    "div",
    { class: "page" },
    h(Heading, { title: t("nav.activity"), name: t("nav.activity"), about: loaded.data && about }),
    showLoaded(loaded, () =>
      h(
        "ul",
        { class: "lines jobs" },
        jobs.map((job) => h(JobRow, { job, key: job.name })),
      ),
    ),
  );
}

/** @param {{job: Api.OtherJob}} props */
function JobRow({ job }) {
  const { name, ended, progress, left } = job;
  const counted = progress && !progress.is_counting && progress;
  // A rebalance reports in its only part that it is paused or blocked.
  const rebalance = name === "move" ? job.parts[0] : undefined;
  const isPaused = isOnHold(job);
  const title = textOr(`job.${name}`, name);
  const done = job.done ?? 0;
  const first = useRef({ at: performance.now(), done });
  const rate = (1000 * (done - first.current.done)) / (performance.now() - first.current.at);
  const leftS = progress ? progress.left_s : left !== null && rate > 0 ? left / rate : null;
  const idle = ended ? t("job.ended", { time: formatTime(new Date(ended)) }) : t("job.idle");
  return h(
    "li",
    null,
    h(Icon, { name: isPaused ? "pause" : isBusy(job) || job.error ? "activity" : "check" }),
    h("div", null, h("strong", null, title), h("p", { class: "quiet" }, textOr(`job.${name}.about`, ""))),
    job.error && h("p", { class: "state bad" }, t("job.failed", { error: job.error })),
    isPaused && h("p", { class: "state warn" }, t("state.paused")),
    !isPaused && rebalance?.error && h("p", { class: "bad" }, said(rebalance.error)),
    isBusy(job)
      ? [
          counted
            ? h(Progress, { label: title, done: counted.percent, all: 100, isSpoken: true })
            : left !== null && done > 0 && h(Progress, { label: title, done, all: done + left, isSpoken: true }),
          h(
            "p",
            null,
            counted && t("job.progress", { percent: counted.percent, size: formatBytes(counted.bytes_left) }),
            !counted && (left === null ? t("job.running") : t("job.left", { count: left })),
            leftS !== null && ` · ${t("left", { time: formatDuration(leftS) })}`,
          ),
        ]
      : !job.error && !isPaused && h("p", { class: "quiet" }, idle),
  );
}
