// A bucket setting that keeps something for a period: the restore window, or the retention of the change feed.

import { formatDuration } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { confirm, Properties } from "../../parts/settings.js";
import { h, useState } from "../../preact.js";
import { t } from "../../texts.js";
import { ifAllowed } from "../bucket_settings/missing_permissions.js";

/**
 * @typedef {{kind: "window" | "feed-retention", seconds: number, save: (seconds: number) => Promise<unknown>,
 *   isCapped?: boolean}} Setting `isCapped` means that the user can only shorten it
 */

const [MINUTE_S, HOUR_S, DAY_S] = [60, 3600, 86_400];
const TO_CHANGE = { window: "s3:PutBucketVersioning", "feed-retention": "objstore:ManageChangeFeed" };

/** @param {Setting & {rows: string[][], can: import("../../permissions.js").Can}} props 0 seconds means off */
export function Period({ kind, seconds, rows, save, can, isCapped }) {
  const edit = () => openDialog((close) => h(PeriodForm, { kind, seconds, save, isCapped, close }));
  const title = t(`setting.${kind}.disable`);
  const disable = () =>
    confirm({ title, about: t(`setting.${kind}.disable.about`), action: t("rule.disable"), run: () => save(0) });
  return [
    h("p", null, seconds ? t(`setting.${kind}.some`, { time: formatDuration(seconds) }) : t(`setting.${kind}.none`)),
    rows.some(([, value]) => value) && h(Properties, { rows }),
    h(
      "div",
      { class: "actions" },
      ifAllowed(
        can,
        [TO_CHANGE[kind]],
        [
          isCapped && !seconds
            ? h("p", { class: "quiet" }, t("window.root"))
            : h(Button, { onClick: edit }, t(`setting.${kind}.edit`)),
          seconds > 0 && h(Button, { onClick: disable }, `${title}…`),
        ],
      ),
    ),
  ];
}

/** @param {Setting & {close: () => void}} props */
function PeriodForm({ kind, seconds, save, isCapped, close }) {
  const [unit, setUnit] = useState([DAY_S, HOUR_S].find((one) => seconds % one === 0) ?? MINUTE_S);
  const [count, setCount] = useState(String(seconds / unit || 1));
  const next = Math.round(Number(count) * unit);
  const isTooLong = isCapped && next > seconds;
  const isReady = next > 0 && !isTooLong;
  /** @type {[string, string][]} */
  const options = [
    [`${MINUTE_S}`, t("period.minutes")],
    [`${HOUR_S}`, t("period.hours")],
    [`${DAY_S}`, t("period.days")],
  ];
  return h(
    Dialog,
    { title: t(kind), action: t("save"), close, isReady, isUnchanged: next === seconds, run: () => save(next) },
    h("p", { class: "quiet" }, t(`setting.${kind}.about`)),
    h(
      "div",
      { class: "pair" },
      h(Field, { label: t("period"), value: count, onInput: setCount, type: "number", autofocus: true }),
      h(Choice, { label: t("unit"), value: String(unit), options, onChange: (value) => setUnit(Number(value)) }),
    ),
    isTooLong && h("p", { class: "note warn" }, t("window.root")),
    next > 0 && next < seconds && h("p", { class: "note warn" }, t("period.shorter")),
  );
}
