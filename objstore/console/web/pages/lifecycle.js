// The lifecycle section of the bucket settings: each rule in sentences, with its actions.

import { textOf, withChild } from "../documents.js";
import { formatBytes, formatDeadline, quoted, visible } from "../format.js";
import { actionsOf, filterOf, isEnabled, kindOf, readLifecycle, timeOf, writeLifecycle } from "../lifecycle.js";
import { Button } from "../parts/button.js";
import { Dialog, openDialog } from "../parts/dialog.js";
import { explain } from "../parts/failure.js";
import { Menu } from "../parts/menu.js";
import { Name } from "../parts/name.js";
import { showCurrent } from "../parts/page.js";
import { say } from "../parts/toast.js";
import { h, useState } from "../preact.js";
import { useLoaded } from "../state/loading.js";
import { t } from "../texts.js";
import { openDryRun } from "./lifecycle_dry_run.js";
import { RuleEditor } from "./lifecycle_editor.js";

/** @typedef {import("../documents.js").Node} Node */
/**
 * @typedef {object} Store the loaded rules of a bucket, and the way to replace them
 * @property {string} bucket
 * @property {import("../lifecycle.js").Configuration} configuration
 * @property {(rules: Node[]) => Promise<void>} save
 */

const PAGE_ROWS = 20;

/** @param {{bucket: string}} props */
export function Lifecycle({ bucket }) {
  const loaded = useLoaded((signal) => readLifecycle(bucket, signal), [bucket]);
  const [limit, setLimit] = useState(PAGE_ROWS);
  return showCurrent(loaded, (configuration) => {
    const { rules } = configuration;
    const save = async (/** @type {Node[]} */ next) => {
      await writeLifecycle(bucket, configuration, next).finally(loaded.reload);
      say(t("lifecycle.saved"));
    };
    const store = { bucket, configuration, save };
    const create = () => openDialog((close) => h(RuleEditor, { store, close }));
    return [
      rules.length
        ? h(
            "ul",
            { class: "lines rules" },
            rules.slice(0, limit).map((rule) => h(Rule, { store, rule, key: textOf(rule, "ID") })),
          )
        : h("p", null, t("lifecycle.none")),
      h(
        "div",
        { class: "actions" },
        rules.length > limit && h(Button, { onClick: () => setLimit(limit * 5) }, t("more")),
        h(Button, { icon: "plus", onClick: create }, t("rule.create")),
        rules.some(isEnabled) && h(Button, { onClick: () => openDryRun(store) }, t("dry-run")),
      ),
    ];
  });
}

/** @param {{store: Store, rule: Node}} props */
function Rule({ store, rule }) {
  const { rules } = store.configuration;
  const name = textOf(rule, "ID");
  const isOn = isEnabled(rule);
  const toggled = rules.with(rules.indexOf(rule), withChild(rule, "Status", isOn ? "Disabled" : "Enabled"));
  const disable = () => void store.save(toggled).catch((error) => say(explain(error), { isError: true }));
  const run = () => store.save(rules.filter((one) => one !== rule));
  const title = t("rule.delete.title", { name: quoted(name) });
  const remove = () =>
    openDialog((close) =>
      h(Dialog, { title, action: t("delete"), isDanger: true, close, run }, h("p", null, t("rule.delete.about"))),
    );
  return h(
    "li",
    null,
    h(
      "div",
      null,
      h("strong", null, h(Name, null, name)),
      h("span", { class: `state ${isOn ? "good" : ""}` }, t(isOn ? "rule.enabled" : "rule.disabled")),
      h("p", { class: "quiet" }, filterText(rule)),
      actionsOf(rule).map((action) => h("p", null, actionText(action))),
    ),
    h(Menu, {
      label: t("actions-for", { name: visible(name) }),
      actions: [
        { text: t("rule.edit"), icon: "settings", run: () => openDialog((close) => h(RuleEditor, { store, rule, close })) },
        isOn
          ? { text: t("rule.disable"), icon: "pause", run: disable }
          : { text: t("rule.enable"), icon: "play", run: () => openDryRun(store, toggled) },
        { text: t("rule.delete"), icon: "trash", isDanger: true, run: remove },
      ],
    }),
  );
}

/** @param {Node} rule */
function filterText(rule) {
  const { prefix, tags, larger, smaller, unknown } = filterOf(rule);
  const conditions = [
    prefix && t("filter.prefix", { name: quoted(prefix) }),
    ...tags.map(([key, value]) => t("filter.tag", { name: quoted(`${key}=${value}`) })),
    larger && t("filter.larger", { size: formatBytes(Number(larger)) }),
    smaller && t("filter.smaller", { size: formatBytes(Number(smaller)) }),
    ...unknown.map(({ name }) => name),
  ];
  return conditions.filter(Boolean).join(" · ") || t("filter.all");
}

/** @param {Node} action */
function actionText(action) {
  const kind = kindOf(action);
  if (!kind) return action.name;
  const time = timeOf(action);
  const kept = textOf(action, "NewerNoncurrentVersions");
  const details = [
    textOf(action, "StorageClass"),
    time?.name === "Date" && formatDeadline(new Date(time.text)),
    time && time.name !== "Date" && t(`after.${/** @type {"Days"} */ (time.name)}`, { count: Number(time.text) }),
    kept && t("action.keeps", { count: Number(kept) }),
  ].filter(Boolean);
  return t(`action.${kind}`) + (details.length ? `: ${details.join(", ")}` : "");
}
