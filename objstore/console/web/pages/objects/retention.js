// The retention and legal hold of one object version.

import { formatDeadline, formatTimeField } from "../../format.js";
import { readProtection, writeLegalHold, writeRetention } from "../../object_lock.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Field, Switch } from "../../parts/field.js";
import { showCurrent } from "../../parts/page.js";
import { h, useState } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { BYPASS } from "./governance_bypass.js";

/** @typedef {import("../../object_lock.js").Location} Location */
/** @typedef {import("../../object_lock.js").Mode} Mode */
/** @typedef {import("../../object_lock.js").Retention} Retention */

/** @param {Retention} retention */
const isActive = ({ mode, until }) => mode !== "" && new Date(until) > new Date();

/**
 * Return why nobody can delete a version now, or "" if Object Lock allows it, possibly with a bypass.
 *
 * @param {import("../../object_lock.js").Protection} protection
 */
export function lockText({ retention, hasHold }) {
  if (retention?.mode === "COMPLIANCE" && isActive(retention))
    return t("compliance.version", { time: formatDeadline(new Date(retention.until)) });
  return hasHold ? t("hold.place.about") : "";
}

/** @param {{mode: Mode, onChange: (mode: Mode) => void, isFixed?: boolean}} props */
export function ModeChoice({ mode, onChange, isFixed = false }) {
  /** @type {Mode[]} */
  const modes = isFixed ? [mode] : ["", "GOVERNANCE", "COMPLIANCE"];
  return h(Choice, {
    label: t("mode"),
    value: mode,
    options: modes.map((name) => /** @type {[string, string]} */ ([name, name ? t(`mode.${name}`) : t("none")])),
    hint: mode && t(`mode.${mode}.about`),
    onChange,
  });
}

/**
 * The confirmation of compliance mode. It holds only for one `subject`, so a changed date has to be confirmed again.
 *
 * @param {{warning: string, subject: string, confirmed: string, setConfirmed: (subject: string) => void}} props
 */
export const ComplianceConsent = ({ warning, subject, confirmed, setConfirmed }) => [
  h("p", { class: "note bad", role: "status" }, warning),
  h(Switch, {
    label: t("compliance.confirm"),
    checked: confirmed === subject,
    onChange: (isOn) => setConfirmed(isOn ? subject : ""),
  }),
];

/**
 * The Object Lock section of the object page. It is absent in buckets without Object Lock.
 *
 * @param {{location: Location, can: import("../../permissions.js").Can}} props
 */
export function Protection({ location, can }) {
  const loaded = useLoaded((signal) => readProtection(location, signal), [location.bucket, location.key, location.version]);
  if (!loaded.data && !loaded.error) return null;
  const { reload } = loaded;
  return h(
    "section",
    null,
    h("h2", null, t("lock")),
    showCurrent(loaded, (protection) => {
      const { retention, hasHold } = protection ?? {};
      const form = { location, mayBypass: can(BYPASS), reload };
      const editRetention = retention && (() => openDialog((close) => h(RetentionForm, { ...form, retention, close })));
      const editHold = () => openDialog((close) => h(HoldQuestion, { location, isOn: !hasHold, reload, close }));
      return h(
        "dl",
        null,
        h(Row, {
          name: t("retention"),
          value: retention ? retentionText(retention) : t("error.needs", { action: "s3:GetObjectRetention" }),
          label: t("retention.change"),
          edit: can("s3:PutObjectRetention") ? editRetention : undefined,
        }),
        h(Row, {
          name: t("hold"),
          value: hasHold === undefined ? t("error.needs", { action: "s3:GetObjectLegalHold" }) : t(hasHold ? "hold.on" : "none"),
          label: t(hasHold ? "hold.remove" : "hold.place"),
          edit: hasHold === undefined || !can("s3:PutObjectLegalHold") ? undefined : editHold,
        }),
      );
    }),
  );
}

/** @param {Retention} retention */
function retentionText(retention) {
  const { mode, until } = retention;
  if (!mode) return t("none");
  const values = { mode: t(`mode.${mode}`), time: formatDeadline(new Date(until)) };
  return t(isActive(retention) ? "retention.until" : "retention.ended", values);
}

/** @param {{name: string, value: string, label: string, edit?: () => void}} props */
const Row = ({ name, value, label, edit }) =>
  h(
    "div",
    { class: "copyable" },
    h("dt", null, name),
    h("dd", null, h("span", null, value), edit && h(Button, { kind: "quiet", icon: "settings", label, onClick: edit })),
  );

/** @param {{location: Location, isOn: boolean, reload: () => Promise<void>, close: () => void}} props */
function HoldQuestion({ location, isOn, reload, close }) {
  const title = t(isOn ? "hold.place" : "hold.remove");
  const run = () => writeLegalHold(location, isOn).then(reload);
  return h(
    Dialog,
    { title, action: title, isDanger: !isOn, close, run },
    h("p", null, t(isOn ? "hold.place.about" : "hold.remove.about")),
  );
}

/**
 * @param {{location: Location, retention: Retention, mayBypass: boolean, reload: () => Promise<void>,
 *   close: () => void}} props
 */
function RetentionForm({ location, retention, mayBypass, reload, close }) {
  /** @type {Retention} */
  const before = isActive(retention) ? retention : { mode: "", until: "" };
  const loadedTime = before.mode ? formatTimeField(new Date(before.until)) : "";
  const [mode, setMode] = useState(before.mode);
  const [typed, setTyped] = useState(loadedTime);
  const [confirmed, setConfirmed] = useState("");
  const [bypasses, setBypasses] = useState(false);
  // The field drops milliseconds, which would shorten a retention whose date was not edited.
  const until = new Date(typed === loadedTime ? before.until : typed);
  const isShorter = until < new Date(before.until);
  const isFixed = before.mode === "COMPLIANCE";
  const problem = until <= new Date() ? t("retention.past") : isFixed && isShorter ? t("retention.extend-only") : "";
  const isValid = !mode || (!Number.isNaN(until.getTime()) && !problem);
  const isUnchanged = mode === before.mode && (!mode || typed === loadedTime);
  const needsBypass = isValid && before.mode === "GOVERNANCE" && (mode !== before.mode || isShorter);
  const needsConsent = isValid && mode === "COMPLIANCE" && !isUnchanged;
  const isReady = isValid && (!needsBypass || bypasses) && (!needsConsent || confirmed === typed);
  const run = () => writeRetention(location, { mode, until: mode && until.toISOString() }, needsBypass).then(reload);
  return h(
    Dialog,
    { title: t("retention.change"), action: t("save"), isDanger: needsBypass || needsConsent, isReady, isUnchanged, close, run },
    h(ModeChoice, { mode, onChange: setMode, isFixed }),
    mode && h(Field, { label: t("retention.date"), value: typed, onInput: setTyped, type: "datetime-local", problem }),
    needsBypass &&
      (mayBypass
        ? h(Switch, { label: t("bypass"), hint: t("bypass.retention"), checked: bypasses, onChange: setBypasses })
        : h("p", { class: "note warn" }, t("bypass.denied"))),
    needsConsent &&
      h(ComplianceConsent, {
        warning: t("compliance.version", { time: formatDeadline(until) }),
        subject: typed,
        ...{ confirmed, setConfirmed },
      }),
  );
}
