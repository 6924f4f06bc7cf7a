// The restore window of a bucket, and its point-in-time restores.

import { listRestores, readWindow, writeWindow } from "../data_services.js";
import { formatBytes, formatFullTime, formatNumber, formatTimeField } from "../format.js";
import { Button } from "../parts/button.js";
import { Dialog, openDialog } from "../parts/dialog.js";
import { Field, Switch } from "../parts/field.js";
import { showCurrent, showLoaded } from "../parts/page.js";
import { Item, ItemList, Properties, reportFailure } from "../parts/settings.js";
import { h, useState } from "../preact.js";
import { RequestError } from "../request.js";
import { useLoaded } from "../state/loading.js";
import { usePolling } from "../state/repeated.js";
import { t } from "../texts.js";
import { Period } from "./period.js";
import { restoreRows, restoreState, reviewRestore, showRestore } from "./restore_job.js";

const REFRESH_MS = 3000;

/** @param {{bucket: string}} props */
export function RestoreWindow({ bucket }) {
  const loaded = useLoaded((signal) => readWindow(bucket, signal), [bucket]);
  return showCurrent(loaded, ({ seconds, earliest, versions, bytes }) =>
    h(Period, {
      kind: "window",
      seconds,
      rows: [
        [t("window.earliest"), earliest ? formatFullTime(new Date(earliest)) : ""],
        [t("window.versions"), seconds || versions ? formatNumber(versions) : ""],
        [t("window.space"), seconds || versions ? formatBytes(bytes) : ""],
      ],
      save: (next) => writeWindow(bucket, next).then(loaded.reload),
    }),
  );
}

/** @param {{bucket: string}} props */
export function Restores({ bucket }) {
  const loaded = useLoaded((signal) => listRestores(bucket, signal), [bucket]);
  usePolling(loaded, REFRESH_MS);
  const changed = loaded.reload;
  const start = () => openDialog((close) => h(RestoreForm, { bucket, changed, close }));
  const restores = loaded.data?.restores.filter((one) => !one.dry_run) ?? [];
  return [
    h("p", null, t("pitr.about")),
    h(Button, { icon: "restore", onClick: start }, `${t("pitr.start")}…`),
    showLoaded(loaded, () =>
      h(ItemList, {
        none: t("pitr.none"),
        items: restores.map((restore) => h(RestoreRow, { restore, changed, key: restore.id })),
      }),
    ),
  ];
}

/** @param {{restore: Api.Restore, changed: () => unknown}} props */
function RestoreRow({ restore, changed }) {
  const { bucket, prefix, key, at, started, requester, state, exact, snapshot, undo_snapshot: undoSnapshot } = restore;
  const before = snapshot ? undoSnapshot && { snapshot: undoSnapshot } : { at: started, allow_incomplete: !exact };
  const undo = () => reportFailure(reviewRestore({ bucket, ...(key ? { key } : { prefix }), ...before }, changed));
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
        { text: t("details"), icon: "info", run: () => showRestore(restore, changed) },
        state !== "running" && Boolean(before) && { text: `${t("undo")}…`, icon: "restore", run: undo },
      ],
    },
    h(Properties, { rows }),
  );
}

/** @param {{bucket: string, changed: () => unknown, close: () => void}} props */
function RestoreForm({ bucket, changed, close }) {
  const [time, setTime] = useState(formatTimeField(new Date()));
  const [prefix, setPrefix] = useState("");
  const [isUncovered, setUncovered] = useState(false);
  const [allowsIncomplete, setAllowsIncomplete] = useState(false);
  const at = new Date(time);
  const run = () =>
    reviewRestore({ bucket, prefix, at: at.toISOString(), allow_incomplete: allowsIncomplete }, changed).catch((error) => {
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
