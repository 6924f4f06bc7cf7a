// The snapshot schedules of a bucket.

import { formatDuration, formatFullTime, formatNumber, quoted } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { confirm, Item, ItemList, Properties } from "../../parts/settings.js";
import { h, useState } from "../../preact.js";
import { listSchedules, removeSchedule, writeSchedule } from "../../snapshots.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { t } from "../../texts.js";
import { ifAllowed, showSetting } from "../bucket_settings/missing_permissions.js";

/** @typedef {{bucket: string, all: Api.SnapshotSchedule[], changed: () => Promise<void>, mayChange: boolean}} Shared */

const REFRESH_MS = 5000;
const PERIODS_S = [15, 60, 6 * 60, 24 * 60, 7 * 24 * 60].map((minutes) => minutes * 60);
const TO_CHANGE = ["s3:CreateBucketSnapshot", "s3:DeleteBucketSnapshot"];
const KINDS = /** @type {const} */ ({ active: "good", failing: "bad", paused: "warn" });

/** @param {import("../bucket_settings/missing_permissions.js").SectionProps} props */
export function SnapshotSchedules({ bucket, can }) {
  const loaded = useLoaded((signal) => listSchedules(bucket, signal), [bucket]);
  usePolling(loaded, REFRESH_MS);
  return showSetting(loaded, ({ schedules: all }) => {
    const shared = { bucket, all, changed: loaded.reload, mayChange: can(...TO_CHANGE) };
    const add = () => openDialog((close) => h(ScheduleForm, { ...shared, close }));
    return h(
      ItemList,
      { none: t("schedule.none"), items: all.map((schedule) => h(ScheduleRow, { ...shared, schedule, key: schedule.name })) },
      ifAllowed(can, TO_CHANGE, h(Button, { icon: "plus", onClick: add }, `${t("schedule.create")}…`)),
    );
  });
}

/** @param {Shared & {schedule: Api.SnapshotSchedule}} props */
function ScheduleRow({ schedule, ...shared }) {
  const { name, every_seconds: seconds, keep, state, next_run: next, error } = schedule;
  const edit = () => openDialog((close) => h(ScheduleForm, { ...shared, old: schedule, close }));
  const remove = () =>
    confirm({
      title: t("schedule.remove.title", { name: quoted(name) }),
      about: t("schedule.remove.about"),
      action: t("remove"),
      run: () => removeSchedule(shared.bucket, name).finally(shared.changed),
    });
  const rows = [
    [t("period"), formatDuration(seconds)],
    [t("schedule.keep"), formatNumber(keep)],
    [t("schedule.next"), state === "active" ? formatFullTime(new Date(next)) : ""],
    [t("delivery.error"), error],
  ];
  return h(
    Item,
    {
      name,
      state: { text: t(`schedule-state.${state}`), kind: KINDS[state] },
      actions: [
        shared.mayChange && { text: `${t("schedule.edit")}…`, icon: "settings", run: edit },
        shared.mayChange && { text: `${t("remove")}…`, icon: "trash", isDanger: true, run: remove },
      ],
    },
    h(Properties, { rows }),
  );
}

/** @param {Shared & {old?: Api.SnapshotSchedule, close: () => void}} props */
function ScheduleForm({ bucket, all, changed, old, close }) {
  const [name, setName] = useState(old?.name ?? "");
  const [seconds, setSeconds] = useState(old?.every_seconds ?? 3600);
  const [count, setCount] = useState(String(old?.keep ?? 24));
  const keep = Number(count);
  const problem = !old && all.some((one) => one.name === name) ? t("schedule.taken") : "";
  const periods = [...new Set([...PERIODS_S, old?.every_seconds ?? seconds])].sort((a, b) => a - b);
  const options = periods.map((one) => /** @type {[string, string]} */ ([String(one), formatDuration(one)]));
  return h(
    Dialog,
    {
      title: t(old ? "schedule.edit" : "schedule.create"),
      action: t("save"),
      close,
      isReady: name !== "" && !problem && Number.isInteger(keep) && keep > 0,
      isUnchanged: old?.every_seconds === seconds && old.keep === keep,
      run: () => writeSchedule(bucket, { name, every_seconds: seconds, keep }).then(changed),
    },
    h("p", { class: "quiet" }, t("schedule.about")),
    !old && h(Field, { label: t("name"), value: name, onInput: setName, problem, placeholder: "hourly", autofocus: true }),
    h(Choice, { label: t("period"), value: String(seconds), options, onChange: (value) => setSeconds(Number(value)) }),
    h(Field, { label: t("schedule.keep"), value: count, onInput: setCount, type: "number" }),
    old && keep < old.keep && h("p", { class: "note warn" }, t("schedule.fewer")),
  );
}
