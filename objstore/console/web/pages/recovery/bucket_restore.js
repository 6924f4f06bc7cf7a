// The restore window of a bucket, and its point-in-time restores.

import { listRestores, readWindow, writeWindow } from "../../data_services.js";
import { formatBytes, formatFullTime, formatNumber, formatTimeField } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Field, Switch } from "../../parts/field.js";
import { Item, ItemList, Properties, reportFailure } from "../../parts/settings.js";
import { mayListVersions, TO_COPY_VERSIONS } from "../../permissions.js";
import { h, useEffect, useState } from "../../preact.js";
import { RequestError } from "../../request.js";
import { versioningOf } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { session } from "../../state/session.js";
import { createStore } from "../../state/store.js";
import { t } from "../../texts.js";
import { ifAllowed, showSetting, showStatus } from "../bucket_settings/missing_permissions.js";
import { Period } from "../common/period_setting.js";
import { readRecovery } from "./recoverability.js";
import { restoreRows, restoreState, reviewRestore, showRestore } from "./restore_job.js";

const REFRESH_MS = 3000;

/** Counts the changes of the window and the restores, so that each section of the tab follows the others. */
const revision = createStore(0);
export const revise = () => revision.set((count) => count + 1);

/**
 * Load what a section shows, and load it again after a change in any section.
 *
 * @type {typeof useLoaded}
 */
export function useRevised(load, question) {
  const loaded = useLoaded(load, question);
  useEffect(() => revision.watch(() => void loaded.reload()), []);
  return loaded;
}

/**
 * @param {{bucket: string, prefix: string, at?: string}} start `at` is the time to propose
 */
export const openRestoreForm = (start) => openDialog((close) => h(RestoreForm, { ...start, close }));

/** @param {import("../bucket_settings/missing_permissions.js").SectionProps} props */
export function RestoreWindow({ bucket, can }) {
  const loaded = useRevised((signal) => readWindow(bucket, signal), [bucket]);
  return showSetting(loaded, ({ seconds, earliest, versions, bytes, only_root_extends: needsRoot }) =>
    h(Period, {
      kind: "window",
      can,
      isCapped: needsRoot && !session.get()?.user?.is_root,
      seconds,
      rows: [
        [t("window.earliest"), earliest ? formatFullTime(new Date(earliest)) : ""],
        [t("window.versions"), seconds || versions ? formatNumber(versions) : ""],
        [t("window.space"), seconds || versions ? formatBytes(bytes) : ""],
      ],
      save: (next) => writeWindow(bucket, next).then(revise),
    }),
  );
}

/** @param {import("../bucket_settings/missing_permissions.js").SectionProps & {prefix: string}} props */
export function Restores({ bucket, can, prefix }) {
  const loaded = useRevised((signal) => listRestores(bucket, signal), [bucket]);
  usePolling(loaded, REFRESH_MS);
  const hasNoHistory = async () => (await versioningOf(bucket)) === "Off" && (await readRecovery(bucket)).seconds === 0;
  const isImpossible = useRevised(hasNoHistory, [bucket]).data;
  const mayList = useLoaded(() => mayListVersions(bucket, prefix), [bucket, prefix]).data ?? true;
  const needs = [...TO_COPY_VERSIONS, ...(mayList ? [] : ["s3:ListBucketVersions"])];
  const start = h(Button, { icon: "restore", onClick: () => openRestoreForm({ bucket, prefix }) }, `${t("pitr.start")}…`);
  const restores = loaded.data?.restores.filter((one) => !one.dry_run) ?? [];
  const mayUndo = (/** @type {Api.Restore} */ { snapshot }) => can(...TO_COPY_VERSIONS) && Boolean(snapshot || !isImpossible);
  return [
    h("p", null, t(isImpossible ? "pitr.impossible" : "pitr.about")),
    !isImpossible && ifAllowed(can, needs, start, "needs-to-restore"),
    showStatus(loaded, () =>
      h(ItemList, {
        none: t("pitr.none"),
        items: restores.map((restore) => h(RestoreRow, { restore, mayUndo: mayUndo(restore), key: restore.id })),
      }),
    ),
  ];
}

/** @param {{restore: Api.Restore, mayUndo: boolean}} props */
function RestoreRow({ restore, mayUndo }) {
  const { bucket, prefix, key, at, started, requester, state, exact, snapshot, undo_snapshot: undoSnapshot } = restore;
  const before = snapshot ? undoSnapshot && { snapshot: undoSnapshot } : { at: started, allow_incomplete: !exact };
  const undo = () => reportFailure(reviewRestore({ bucket, ...(key ? { key } : { prefix }), ...before }, revise));
  const rows = [
    [t("pitr.time"), formatFullTime(new Date(at))],
    [t("snapshot.id"), snapshot ?? ""],
    [t("pass.started"), formatFullTime(new Date(started))],
    [t("pitr.requester"), requester],
    ...restoreRows(restore),
  ];
  return h(
    Item,
    {
      name: `${bucket}/${prefix}`,
      state: restoreState(restore),
      actions: [
        { text: t("details"), icon: "info", run: () => showRestore(restore, revise) },
        mayUndo && state !== "running" && Boolean(before) && { text: `${t("undo")}…`, icon: "restore", run: undo },
      ],
    },
    h(Properties, { rows }),
  );
}

/** @param {{bucket: string, prefix: string, at?: string, close: () => void}} props */
function RestoreForm({ bucket, prefix: firstPrefix, at: proposed, close }) {
  const [firstTime] = useState(formatTimeField(proposed ? new Date(proposed) : new Date()));
  const [time, setTime] = useState(firstTime);
  const [prefix, setPrefix] = useState(firstPrefix);
  const [isUncovered, setUncovered] = useState(false);
  const [allowsIncomplete, setAllowsIncomplete] = useState(false);
  // The field drops the milliseconds of the proposed time.
  const at = new Date(proposed && time === firstTime ? proposed : time);
  const run = () =>
    reviewRestore({ bucket, prefix, at: at.toISOString(), allow_incomplete: allowsIncomplete }, revise).catch((error) => {
      if (error instanceof RequestError && error.code === "TimeNotCovered") setUncovered(true);
      throw error;
    });
  return h(
    Dialog,
    { title: t("pitr"), action: t("dry-run"), close, run, isReady: !Number.isNaN(at.getTime()) },
    h(Field, {
      label: t("past.moment"),
      hint: t("pitr.zone", { name: Intl.DateTimeFormat().resolvedOptions().timeZone }),
      value: time,
      onInput: setTime,
      type: "datetime-local",
      autofocus: true,
    }),
    h(Field, { label: t("prefix"), hint: t("prefix.about"), value: prefix, onInput: setPrefix }),
    isUncovered &&
      h(Switch, {
        label: t("pitr.incomplete"),
        hint: t("pitr.inexact"),
        checked: allowsIncomplete,
        onChange: setAllowsIncomplete,
      }),
  );
}
