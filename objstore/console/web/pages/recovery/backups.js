// The Backups page: the last results, whether a backup is overdue, and the commands to back up and restore.

import { readBackups } from "../../backups.js";
import { formatBytes, formatDuration, formatFullTime, formatNumber } from "../../format.js";
import { Health } from "../../parts/health.js";
import { Name } from "../../parts/name.js";
import { Heading, showLoaded } from "../../parts/page.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { useRepeated } from "../../state/polling.js";
import { t } from "../../texts.js";
import { BackUp, Restore } from "./backup_commands.js";

const REFRESH_MS = 15_000;

/** @param {number} time */
const fullTime = (time) => formatFullTime(new Date(time));

export function Page() {
  const loaded = useLoaded(readBackups, []);
  useRepeated(loaded.reload, REFRESH_MS);
  return h(
    "div",
    { class: "page backups" },
    h(Heading, { title: t("nav.backups"), name: t("nav.backups"), about: t("backups.about") }),
    showLoaded(loaded, (store) => [
      h(Summary, store.status),
      store.status.last_failure && h(FailedRun, store.status.last_failure),
      store.status.finished && h(LastComplete, { finished: store.status.finished, result: store.status.last_complete }),
      h(BackUp, { store, key: "back-up" }),
      h(Restore, { store, key: "restore" }),
    ]),
  );
}

/**
 * Without an expected interval, the age of a backup is not checked, so it is never reported as up to date.
 *
 * @param {Api.BackupStatus} props
 */
function Summary({ finished, interval_s: interval, is_overdue: isOverdue, last_failure: failure }) {
  const checked = failure ? "at-risk" : "current";
  const state = isOverdue ? "overdue" : !finished ? "none" : interval ? checked : "unchecked";
  const kind = isOverdue ? "bad" : state === "current" ? "good" : "warn";
  const schedule = interval ? t("backups.expected", { interval: formatDuration(interval) }) : t("backups.unexpected");
  return h(Health, { kind, title: t(`backup-state.${state}`), problems: {} }, h("p", null, schedule));
}

/** @param {Api.BackupResult} props */
function FailedRun({ outcome, finished, folder, problems, omitted_problems: omitted }) {
  return h(
    "section",
    { class: "move facts" },
    h("h2", null, t(outcome === "failed" ? "backups.failed" : "backups.incomplete")),
    problems.length > 0 &&
      h(
        "div",
        { class: "note bad" },
        h(
          "ul",
          null,
          problems.map((problem) => h("li", null, h(Name, null, problem))),
          omitted > 0 && h("li", null, t("transfers.more", { count: omitted })),
        ),
      ),
    h(Facts, {
      rows: [
        [t("backups.finished"), fullTime(finished)],
        [t("backups.folder"), folder],
      ],
    }),
  );
}

/** @param {{finished: number, result: Api.BackupResult | null}} props */
const LastComplete = ({ finished, result }) =>
  h(
    "section",
    { class: "move facts" },
    h("h2", null, t("backups.last")),
    h(Facts, { rows: [[t("backups.finished"), fullTime(finished)], ...(result ? coverage(result) : [])] }),
    !result && h("p", { class: "quiet" }, t("backups.no-details")),
  );

/** @param {Api.BackupResult} result */
function coverage(result) {
  const { excluded_buckets: excluded, omitted_buckets: omitted, verified_percent: percent } = result;
  const more = omitted ? ` ${t("transfers.more", { count: omitted })}` : "";
  return [
    [t("backups.duration"), formatDuration(result.duration_s)],
    [t("backups.folder"), result.folder],
    [t("backups.form"), t(result.is_one_copy ? "backups.form.one-copy" : "backups.form.drives")],
    [t("backups.buckets"), formatNumber(result.buckets)],
    [t("backups.excluded"), excluded.length ? excluded.join(", ") + more : t("none")],
    [t("backups.copied"), formatBytes(result.copied_bytes)],
    [t("backups.verified"), percent < 100 ? t("backups.verified.share", { percent }) : t("backups.verified.all")],
    [t("backups.then"), t(result.ran_command ? "backups.then.ran" : "backups.then.none")],
  ];
}

/** @param {{rows: string[][]}} props */
const Facts = ({ rows }) =>
  h(
    "dl",
    null,
    rows.map(([name, value]) => value && h("div", { key: name }, h("dt", null, name), h("dd", null, h(Name, null, value)))),
  );
