// A bucket setting that keeps something for a period: the restore window, or the retention of the change feed.

import { formatDuration } from "../format.js";
import { Button } from "../parts/button.js";
import { Dialog, openDialog } from "../parts/dialog.js";
import { Choice, Field } from "../parts/field.js";
import { confirm, Properties } from "../parts/settings.js";
import { h, useState } from "../preact.js";
import { t } from "../texts.js";

/** @typedef {{kind: "window" | "feed-retention", seconds: number, save: (seconds: number) => Promise<unknown>}} Setting */

const [MINUTE_S, HOUR_S, DAY_S] = [60, 3600, 86_400];

/** @param {Setting & {rows: string[][]}} props 0 seconds means off */
export function Period({ kind, seconds, rows, save }) {
  const edit = () => openDialog((close) => h(PeriodForm, { kind, seconds, save, close }));
  const title = t(`setting.${kind}.disable`);
  const disable = () =>
    confirm({ title, about: t(`setting.${kind}.disable.about`), action: t("rule.disable"), run: () => save(0) });
  return [
    h("p", null, seconds ? t(`setting.${kind}.some`, { time: formatDuration(seconds) }) : t(`setting.${kind}.none`)),
    rows.some(([, value]) => value) && h(Properties, { rows }),
    h(
      "div",
      { class: "actions" },
      h(Button, { onClick: edit }, t(`setting.${kind}.edit`)),
      seconds > 0 && h(Button, { onClick: disable }, `${title}…`),
    ),
  ];
}

/** @param {Setting & {close: () => void}} props */
function PeriodForm({ kind, seconds, save, close }) {
  const [unit, setUnit] = useState([DAY_S, HOUR_S].find((one) => seconds % one === 0) ?? MINUTE_S);
  const [count, setCount] = useState(String(seconds / unit || 1));
  const next = Math.round(Number(count) * unit);
  /** @type {[string, string][]} */
  const options = [
    [`${MINUTE_S}`, t("period.minutes")],
    [`${HOUR_S}`, t("period.hours")],
    [`${DAY_S}`, t("period.days")],
  ];
  return h(
    Dialog,
    { title: t(kind), action: t("save"), close, isReady: next > 0, isUnchanged: next === seconds, run: () => save(next) },
    h("p", { class: "quiet" }, t(`setting.${kind}.about`)),
    h(
      "div",
      { class: "pair" },
      h(Field, { label: t("period"), value: count, onInput: setCount, type: "number", autofocus: true }),
      h(Choice, { label: t("unit"), value: String(unit), options, onChange: (value) => setUnit(Number(value)) }),
    ),
    next > 0 && next < seconds && h("p", { class: "note warn" }, t("period.shorter")),
  );
}
