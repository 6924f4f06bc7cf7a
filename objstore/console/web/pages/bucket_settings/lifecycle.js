// The lifecycle section of the bucket settings: each rule in sentences, with its actions.

import { textOf, withChild } from "../../documents.js";
import { formatBytes, formatDeadline, quoted } from "../../format.js";
import { actionsOf, filterOf, isEnabled, kindOf, readLifecycle, timeOf, writeLifecycle } from "../../lifecycle.js";
import { Button } from "../../parts/button.js";
import { openDialog } from "../../parts/dialog.js";
import { confirm, enabledState, Item, ItemList, reportFailure } from "../../parts/settings.js";
import { say } from "../../parts/toast.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { ifAllowed, showSetting } from "./missing_permissions.js";
import { openDryRun } from "./lifecycle_dry_run.js";
import { RuleEditor } from "./lifecycle_editor.js";

/** @typedef {import("../../documents.js").Node} Node */
/**
 * @typedef {object} Store the loaded rules of a bucket, and the way to replace them
 * @property {string} bucket
 * @property {import("../../lifecycle.js").Configuration} configuration
 * @property {(rules: Node[]) => Promise<void>} save
 */

const TO_CHANGE = "s3:PutLifecycleConfiguration";

/** @param {import("./missing_permissions.js").SectionProps} props */
export function Lifecycle({ bucket, can }) {
  const loaded = useLoaded((signal) => readLifecycle(bucket, signal), [bucket]);
  return showSetting(loaded, (configuration) => {
    const { rules } = configuration;
    const save = async (/** @type {Node[]} */ next) => {
      await writeLifecycle(bucket, configuration, next).finally(loaded.reload);
      say(t("lifecycle.saved"));
    };
    const store = { bucket, configuration, save };
    const mayList = can("s3:ListBucket") || can("s3:ListBucketVersions");
    const create = () => openDialog((close) => h(RuleEditor, { store, close }));
    return h(
      ItemList,
      { items: rules.map((rule) => h(Rule, { store, rule, can, key: textOf(rule, "ID") })), none: t("lifecycle.none") },
      ifAllowed(can, [TO_CHANGE], h(Button, { icon: "plus", onClick: create }, t("rule.create"))),
      rules.some(isEnabled) && mayList && h(Button, { onClick: () => openDryRun(store) }, t("dry-run")),
    );
  });
}

/** @param {{store: Store, rule: Node, can: import("../../permissions.js").Can}} props */
function Rule({ store, rule, can }) {
  const { rules } = store.configuration;
  const name = textOf(rule, "ID");
  const isOn = isEnabled(rule);
  const toggled = rules.with(rules.indexOf(rule), withChild(rule, "Status", isOn ? "Disabled" : "Enabled"));
  const disable = () => reportFailure(store.save(toggled));
  const run = () => store.save(rules.filter((one) => one !== rule));
  const title = t("rule.delete.title", { name: quoted(name) });
  const remove = () => confirm({ title, about: t("rule.delete.about"), action: t("delete"), run });
  /** @type {import("../../parts/menu.js").Action[]} */
  const actions = [
    { text: t("rule.edit"), icon: "settings", run: () => openDialog((close) => h(RuleEditor, { store, rule, close })) },
    isOn
      ? { text: t("rule.disable"), icon: "pause", run: disable }
      : { text: t("rule.enable"), icon: "play", run: () => openDryRun(store, toggled) },
    { text: t("rule.delete"), icon: "trash", isDanger: true, run: remove },
  ];
  return h(
    Item,
    { name, state: enabledState(isOn), actions: can(TO_CHANGE) ? actions : [] },
    h("p", { class: "quiet" }, filterText(rule)),
    actionsOf(rule).map((action) => h("p", null, actionText(action))),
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
