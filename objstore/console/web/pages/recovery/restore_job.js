// The dialogs of a server-side point-in-time restore: its dry run, then its progress.

import { cancelRestore, readRestore, startRestore } from "../../data_services.js";
import { formatBytes, formatFullTime, formatNumber, quoted } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Switch } from "../../parts/field.js";
import { showLoaded } from "../../parts/page.js";
import { Properties, reportFailure } from "../../parts/settings.js";
import { KeyTable } from "../../parts/table.js";
import { h, useEffect, useState } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { t } from "../../texts.js";

const REFRESH_MS = 500;
/** The options that override a kind of failure. Each is offered only after a dry run has met that failure. */
const OVERRIDES = /** @type {const} */ ([
  ["WouldDestroyData", "allow_data_loss"],
  ["DeletionWithheld", "delete_after_failures"],
]);

/**
 * Start a dry run and show its result, from which the user can start the restore.
 *
 * @param {Api.NewRestore} request
 * @param {() => unknown} changed called when the restore starts and when it ends
 */
export async function reviewRestore(request, changed) {
  const dryRun = await startRestore({ ...request, dry_run: true });
  openDialog((close) => h(Review, { request, dryRun, changed, close }));
}

/**
 * @param {Api.Restore} first
 * @param {() => unknown} changed
 */
export const showRestore = (first, changed) => openDialog((close) => h(RestoreProgress, { first, changed, close }));

/** @param {Api.Restore} restore */
const titleOf = ({ snapshot }) => t(snapshot ? "snapshot.restore" : "pitr");

/** @param {Api.Restore} first */
function useRestore(first) {
  const loaded = useLoaded((signal) => readRestore(first, signal), [first.id]);
  const restore = loaded.data ?? first;
  const isRunning = restore.state === "running";
  usePolling(loaded, REFRESH_MS, isRunning);
  return { restore, isRunning, reload: loaded.reload, report: showLoaded(loaded, (one) => h(Report, one)) };
}

/** @param {{request: Api.NewRestore, dryRun: Api.Restore, changed: () => unknown, close: () => void}} props */
function Review({ request, dryRun, changed, close }) {
  const { restore, isRunning, report } = useRestore(dryRun);
  const [skips, setSkips] = useState(false);
  // A dry run that cannot be cancelled changes nothing and ends by itself.
  const stop = async () => isRunning && cancelRestore(dryRun).catch(() => undefined);
  const run = async () => {
    await stop();
    showRestore(await startRestore(request), changed);
  };
  const offered = isRunning ? [] : OVERRIDES.filter(([code]) => restore.failures.some((one) => one.code === code));
  /** @param {(typeof OVERRIDES)[number][1]} name */
  const repeat = (name) => (close(), reportFailure(reviewRestore({ ...request, [name]: true }, changed)));
  const name = quoted(`${dryRun.bucket}/${dryRun.prefix}`);
  const cancel = () => (void stop(), close());
  const isReady = restore.state === "done" ? restore.restored + restore.deleted > 0 : skips;
  return h(
    Dialog,
    { title: titleOf(dryRun), action: t("restore"), isDanger: true, isWide: true, isReady, run, close: cancel },
    h("p", null, t(dryRun.key ? "pitr.question.key" : "pitr.question", { name, time: formatFullTime(new Date(dryRun.at)) })),
    request.snapshot
      ? !request.allow_data_loss && h("p", null, t("snapshot.restore.undo"))
      : h("p", { class: restore.exact ? "" : "quiet" }, t(restore.exact ? "pitr.exact" : "pitr.inexact")),
    OVERRIDES.map(([, name]) => request[name] && h("p", { class: "note bad" }, t(`pitr.warning.${name}`))),
    report,
    offered.length > 0 &&
      h(
        "div",
        { class: "actions" },
        offered.map(([, name]) => h(Button, { onClick: () => repeat(name) }, `${t(`pitr.option.${name}`)}…`)),
      ),
    isRunning && h(Switch, { label: t("pitr.skip"), checked: skips, onChange: setSkips }),
  );
}

/** @param {{first: Api.Restore, changed: () => unknown, close: () => void}} props */
function RestoreProgress({ first, changed, close }) {
  const { isRunning, reload, report } = useRestore(first);
  useEffect(() => void changed(), [isRunning]);
  return h(
    Dialog,
    { title: titleOf(first), isWide: true, close },
    isRunning && [
      h("p", { class: "quiet" }, t("pitr.background")),
      h(
        "div",
        { class: "actions" },
        h(Button, { onClick: () => reportFailure(cancelRestore(first).then(reload)) }, t("pitr.cancel")),
      ),
    ],
    report,
  );
}

/**
 * @param {Api.Restore} restore
 * @returns {import("../../parts/settings.js").State}
 */
export function restoreState({ state, failed, skipped }) {
  if (state === "done" && failed + skipped) return { text: t("pass.incomplete"), kind: "warn" };
  return { text: t(`pitr.${state}`), kind: state === "done" ? "good" : state === "failed" ? "bad" : undefined };
}

/** @param {Api.Restore} restore */
export function restoreRows(restore) {
  const { dry_run: isDryRun, restored, bytes, deleted, state, position, error } = restore;
  const counts = /** @type {const} */ (["unchanged", "skipped", "failed", "customer_encrypted"]);
  return [
    [t(isDryRun ? "pitr.to-restore" : "pitr.restored"), `${formatNumber(restored)} (${formatBytes(bytes)})`],
    [t(isDryRun ? "pitr.to-delete" : "pitr.deleted"), formatNumber(deleted)],
    ...counts.map((name) => [t(`pitr.count.${name}`), restore[name] ? formatNumber(restore[name]) : ""]),
    [t("pitr.position"), state === "done" ? "" : position],
    [t("delivery.error"), error],
  ];
}

/** @param {Api.Restore} restore */
function Report(restore) {
  const { dry_run: isDryRun, changes, failures, restored, deleted, failed } = restore;
  const { text, kind = "" } = restoreState(restore);
  const rows = [...failures.map(({ key, message }) => [key, message]), ...changes.map(({ key, action }) => [key, t(action)])];
  return [
    h(
      "p",
      { role: "status" },
      h("strong", null, t(isDryRun ? "dry-run" : "restore")),
      " ",
      h("span", { class: `state ${kind}` }, text),
    ),
    h(Properties, { rows: restoreRows(restore) }),
    rows.length > 0 && h(KeyTable, { caption: t("objects"), columns: [t("feed.change")], rows }),
    rows.length < restored + deleted + failed && h("p", { class: "quiet" }, t("first-rows", { count: rows.length })),
  ];
}
