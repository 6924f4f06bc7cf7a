// The Object Lock section of the bucket settings: enabling it, and the default retention.

import { formatDeadline, quoted } from "../../format.js";
import { writeLock } from "../../object_lock.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { t } from "../../texts.js";
import { ifAllowed } from "./missing_permissions.js";
import { ComplianceConsent, ModeChoice } from "../objects/retention.js";

/** @typedef {import("../../object_lock.js").DefaultRetention} DefaultRetention */

const COUNT_MAX = { Days: 36_500, Years: 100 };
const TO_CHANGE = ["s3:PutBucketObjectLockConfiguration"];

/**
 * @param {import("./missing_permissions.js").SectionProps & {lock: DefaultRetention | null, versioning?: string,
 *   reload: () => Promise<void>}} props `versioning` is undefined if it cannot be read
 */
export function BucketLock({ bucket, can, lock, versioning = "Enabled", reload }) {
  if (!lock) {
    const enable = () => openDialog((close) => h(Enable, { bucket, reload, close }));
    return [
      h("p", null, t("lock.off")),
      versioning === "Enabled"
        ? ifAllowed(can, TO_CHANGE, h(Button, { onClick: enable }, `${t("lock.enable")}…`))
        : h("p", { class: "quiet" }, t("lock.needs-versioning")),
    ];
  }
  const { mode, count, unit } = lock;
  const period = t(`period.${unit}`, { count: Number(count) });
  const edit = () => openDialog((close) => h(DefaultForm, { bucket, lock, reload, close }));
  return [
    h("p", null, mode ? t("lock.default", { period, mode: t(`mode.${mode}`) }) : t("lock.no-default")),
    ifAllowed(can, TO_CHANGE, h(Button, { onClick: edit }, t("lock.default.change"))),
  ];
}

/** @param {{bucket: string, reload: () => Promise<void>, close: () => void}} props */
function Enable({ bucket, reload, close }) {
  const [typed, setTyped] = useState("");
  const run = async () => {
    await writeLock(bucket);
    say(t("lock.enabled"));
    await reload();
  };
  return h(
    Dialog,
    { title: t("lock.enable"), action: t("lock.enable"), isDanger: true, isReady: typed === bucket, close, run },
    h("p", null, t("lock.enable.about")),
    h("p", { class: "note warn" }, t("lock.permanent")),
    h(Field, { label: t("type-name", { name: quoted(bucket) }), value: typed, onInput: setTyped, autofocus: true }),
  );
}

/**
 * Return when the retention of a version that is written now would end.
 *
 * @param {number} count
 * @param {DefaultRetention["unit"]} unit
 */
function endOf(count, unit) {
  const end = new Date();
  if (unit === "Years") end.setUTCFullYear(end.getUTCFullYear() + count);
  else end.setUTCDate(end.getUTCDate() + count);
  return end;
}

/** @param {{bucket: string, lock: DefaultRetention, reload: () => Promise<void>, close: () => void}} props */
function DefaultForm({ bucket, lock, reload, close }) {
  const [mode, setMode] = useState(lock.mode);
  const [typed, setTyped] = useState(lock.count);
  const [unit, setUnit] = useState(lock.unit);
  const [confirmed, setConfirmed] = useState("");
  const count = Number(typed);
  const isValid = Number.isInteger(count) && count >= 1 && count <= COUNT_MAX[unit];
  const isUnchanged = mode === lock.mode && (!mode || (typed === lock.count && unit === lock.unit));
  const needsConsent = mode === "COMPLIANCE" && isValid && !isUnchanged;
  const subject = `${count} ${unit}`;
  const isReady = !mode || (isValid && (!needsConsent || confirmed === subject));
  const run = () => writeLock(bucket, { mode, count: String(count), unit }).then(reload);
  /** @type {[string, string][]} */
  const units = [
    ["Days", t("unit.days")],
    ["Years", t("unit.years")],
  ];
  const problem = typed && !isValid ? t("lock.period.range", { count: COUNT_MAX[unit] }) : "";
  return h(
    Dialog,
    { title: t("lock.default.change"), action: t("save"), isDanger: needsConsent, isReady, isUnchanged, close, run },
    h("p", { class: "quiet" }, t("lock.default.about")),
    h(ModeChoice, { mode, onChange: setMode }),
    mode &&
      h(
        "div",
        { class: "pair" },
        h(Field, { label: t("lock.period"), value: typed, onInput: setTyped, type: "number", problem }),
        h(Choice, { label: t("unit"), value: unit, options: units, onChange: setUnit }),
      ),
    needsConsent &&
      h(ComplianceConsent, {
        warning: t("compliance.default", { time: formatDeadline(endOf(count, unit)) }),
        ...{ subject, confirmed, setConfirmed },
      }),
  );
}
