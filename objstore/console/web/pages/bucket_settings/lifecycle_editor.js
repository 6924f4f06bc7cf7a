// The form for one lifecycle rule. Each field changes one element of the rule; the server validates the result in the dry run.

import { childOf, isEqual, node, textOf, withChild } from "../../documents.js";
import { formatBytes } from "../../format.js";
import { ACTION_KINDS, actionsOf, filterOf, kindOf, NEW_ACTIONS, timeOf, withActions, withFilter } from "../../lifecycle.js";
import { Button } from "../../parts/button.js";
import { Dialog, STAY_OPEN } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { Menu } from "../../parts/menu.js";
import { h, useState } from "../../preact.js";
import { t } from "../../texts.js";
import { openDryRun } from "./lifecycle_dry_run.js";
import { TagFields } from "../objects/tags.js";

/** @typedef {import("../../documents.js").Node} Node */
/** @typedef {import("../../lifecycle.js").Filter} Filter */

const NEW_RULE = node("Rule", [node("ID"), node("Filter"), node("Status", "Enabled")]);
const CLASSES = [
  "REDUCED_REDUNDANCY",
  "STANDARD_IA",
  "INTELLIGENT_TIERING",
  "ONEZONE_IA",
  "GLACIER_IR",
  "GLACIER",
  "DEEP_ARCHIVE",
];
const MIDNIGHT = "T00:00:00.000Z";

/** @param {string} text */
const numberProblem = (text) => (/^\d*$/.test(text) ? "" : t("whole-number"));

/** @param {Node} action */
function isComplete(action) {
  const time = timeOf(action);
  const hasTime = !time || (time.text !== "" && (time.name === "Date" || !numberProblem(time.text)));
  return hasTime && !numberProblem(textOf(action, "NewerNoncurrentVersions"));
}

/** @param {{store: import("./lifecycle.js").Store, rule?: Node, close: () => void}} props omit `rule` to create one */
export function RuleEditor({ store, rule = NEW_RULE, close }) {
  const { rules } = store.configuration;
  const [name, setName] = useState(textOf(rule, "ID"));
  const [filter, setFilter] = useState(filterOf(rule));
  const [actions, setActions] = useState(actionsOf(rule));
  const isNew = rule === NEW_RULE;
  const isTaken = rules.some((one) => one !== rule && textOf(one, "ID") === name);
  const hasNumbers = actions.every(isComplete) && !numberProblem(filter.larger + filter.smaller);
  const isReady = name !== "" && !isTaken && actions.length > 0 && hasNumbers;
  const isUnchanged = isEqual([name, filter, actions], [textOf(rule, "ID"), filterOf(rule), actionsOf(rule)]);
  const run = () => {
    const edited = withFilter(withActions(withChild(rule, "ID", name), actions), filter);
    openDryRun(store, isNew ? [...rules, edited] : rules.with(rules.indexOf(rule), edited), close);
    return STAY_OPEN;
  };
  const change = (/** @type {number} */ at, /** @type {Node[]} */ ...next) => setActions(actions.toSpliced(at, 1, ...next));
  // Only transitions can occur more than once in a rule.
  const available = ACTION_KINDS.filter(
    (kind) => kind.startsWith("transition") || !actions.some((action) => action.name === NEW_ACTIONS[kind].name),
  );
  const title = t(isNew ? "rule.create" : "rule.edit");
  return h(
    Dialog,
    { title, action: t("rule.review"), isWide: true, isReady, isUnchanged, close, run },
    h(Field, {
      label: t("rule.name"),
      value: name,
      onInput: setName,
      autofocus: true,
      problem: isTaken ? t("error.EntityAlreadyExists") : "",
    }),
    h(FilterFields, { filter, onChange: setFilter }),
    h("h3", null, t("actions")),
    actions.map((action, at) => h(ActionFields, { action, onChange: (next) => change(at, next), remove: () => change(at) })),
    h(Menu, {
      label: t("action.add"),
      text: t("action.add"),
      icon: "plus",
      kind: "plain",
      isUp: true,
      actions: available.map((kind) => ({ text: t(`action.${kind}`), run: () => setActions([...actions, NEW_ACTIONS[kind]]) })),
    }),
  );
}

/** @param {{filter: Filter, onChange: (filter: Filter) => void}} props */
function FilterFields({ filter, onChange }) {
  const size = (/** @type {"larger" | "smaller"} */ name) =>
    h(Field, {
      label: t(`size.${name}`),
      value: filter[name],
      onInput: (value) => onChange({ ...filter, [name]: value }),
      hint: filter[name] && formatBytes(Number(filter[name])),
      problem: numberProblem(filter[name]),
    });
  const hasDetails = filter.tags.length > 0 || Boolean(filter.larger || filter.smaller);
  const [isOpen] = useState(hasDetails);
  return [
    h(Field, {
      label: t("prefix"),
      value: filter.prefix,
      onInput: (prefix) => onChange({ ...filter, prefix }),
      hint: t("prefix.about"),
    }),
    h(
      "details",
      { open: isOpen },
      h("summary", null, t("filter.more")),
      h(TagFields, { tags: filter.tags, onChange: (tags) => onChange({ ...filter, tags }) }),
      h("div", { class: "pair" }, size("larger"), size("smaller")),
    ),
  ];
}

/** @param {{action: Node, onChange: (action: Node) => void, remove: () => void}} props */
function ActionFields({ action, onChange, remove }) {
  const kind = kindOf(action);
  const title = kind ? t(`action.${kind}`) : action.name;
  const time = kind && timeOf(action);
  const set = (/** @type {string} */ name, /** @type {string | undefined} */ value) => onChange(withChild(action, name, value));
  const storageClass = textOf(action, "StorageClass");
  const kept = textOf(action, "NewerNoncurrentVersions");
  /** @type {[string, string][]} */
  const timings = [
    ["Days", t("when.days")],
    ["Date", t("when.date")],
  ];
  const fields = time && [
    (time.name === "Days" || time.name === "Date") &&
      h(Choice, {
        label: t("when"),
        value: time.name,
        options: timings,
        onChange: (name) => onChange(withChild(withChild(action, time.name), name, "")),
      }),
    time.name === "Date"
      ? h(Field, {
          label: t("field.Date"),
          type: "date",
          value: time.text.split("T")[0],
          onInput: (day) => set("Date", day && day + MIDNIGHT),
        })
      : h(Field, {
          label: t(`field.${/** @type {"Days"} */ (time.name)}`),
          value: time.text,
          onInput: (days) => set(time.name, days),
          problem: numberProblem(time.text),
        }),
    time.name === "NoncurrentDays" &&
      h(Field, {
        label: t("field.kept"),
        value: kept,
        onInput: (count) => set("NewerNoncurrentVersions", count || undefined),
        problem: numberProblem(kept),
      }),
    childOf(action, "StorageClass") &&
      h(Choice, {
        label: t("fact.class"),
        value: storageClass,
        options: [...new Set([...CLASSES, storageClass])].map((name) => /** @type {[string, string]} */ ([name, name])),
        onChange: (name) => set("StorageClass", name),
      }),
  ];
  return h(
    "div",
    { class: "rule-action", role: "group", "aria-label": title },
    h("div", null, h("strong", null, title), h("p", { class: "quiet" }, kind ? t(`action.${kind}.about`) : t("action.unknown"))),
    h(Button, { kind: "quiet", icon: "trash", label: t("remove"), onClick: remove }),
    fields && h("div", { class: "fields" }, fields),
  );
}
