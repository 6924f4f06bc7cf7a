// Loading, saving and listing for the bucket configurations that are edited as XML documents.

import { readConfiguration, writeConfiguration } from "../../configurations.js";
import { quoted } from "../../format.js";
import { Button } from "../../parts/button.js";
import { openDocumentForm } from "../../parts/document_form.js";
import { confirm, enabledState, Item, ItemList, Properties } from "../../parts/settings.js";
import { say } from "../../parts/toast.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { ifAllowed, showSetting } from "./missing_permissions.js";

/** @typedef {import("../../documents.js").Node} Node */
/** @typedef {import("../../parts/document_form.js").FormField} FormField */
/** @typedef {(children: Node[]) => Promise<void>} Save */
/** @typedef {import("../../permissions.js").Can} Can */

export const TO_CHANGE = {
  website: "s3:PutBucketWebsite",
  logging: "s3:PutBucketLogging",
  inventory: "s3:PutInventoryConfiguration",
  notification: "s3:PutBucketNotification",
  replication: "s3:PutReplicationConfiguration",
};

/**
 * @param {Promise<unknown>} writing
 * @param {() => Promise<void>} reload
 */
export const saved = (writing, reload) => writing.finally(reload).then(() => void say(t("configuration.saved")));

/**
 * @param {{bucket: string, kind: import("../../configurations.js").Kind,
 *   draw: (root: Node, save: Save) => import("../../preact.js").ComponentChildren}} props
 */
export function Configuration({ bucket, kind, draw }) {
  const loaded = useLoaded((signal) => readConfiguration(bucket, kind, signal), [bucket, kind]);
  return showSetting(loaded, (root) => draw(root, (next) => saved(writeConfiguration(bucket, kind, root, next), loaded.reload)));
}

/**
 * Return the property rows that show a document with the labels of its form.
 *
 * @param {Node} root
 * @param {FormField[]} fields
 */
const rowsOf = (root, fields) =>
  fields.map(({ label, type, options = [], get }) => {
    const value = get(root);
    if (type === "switch") return [label, enabledState(value === "Enabled").text];
    const textOf = (/** @type {string} */ name) => options.find((one) => Array.isArray(one) && one[0] === name)?.[1] ?? name;
    return [label, type === "several" ? value.split("\n").map(textOf).join(", ") : textOf(value)];
  });

/**
 * A configuration that is either on or off.
 *
 * @param {{kind: "website" | "logging", root: Node, template: Node, fields: FormField[], save: Save, more?: string[][],
 *   can: Can}} props
 */
export function Toggled({ kind, root, template, fields, save, more = [], can }) {
  const isNew = !root.children.length;
  const form = { title: t(kind), about: t(`setting.${kind}.about`), root: isNew ? template : root, isNew, fields };
  const edit = () => openDocumentForm({ ...form, save: ({ children }) => save(children) });
  const title = t(`setting.${kind}.disable`);
  const mayDisable = can(kind === "website" ? "s3:DeleteBucketWebsite" : TO_CHANGE[kind]);
  const disable = () =>
    confirm({ title, about: t(`setting.${kind}.disable.about`), action: t("rule.disable"), run: () => save([]) });
  return [
    isNew ? h("p", null, t(`setting.${kind}.none`)) : h(Properties, { rows: [...rowsOf(root, fields), ...more] }),
    h(
      "div",
      { class: "actions" },
      ifAllowed(can, [TO_CHANGE[kind]], h(Button, { onClick: edit }, t(`setting.${kind}.${isNew ? "enable" : "edit"}`))),
      !isNew && mayDisable && h(Button, { onClick: disable }, `${title}…`),
    ),
  ];
}

/**
 * A list of rules that can be created, edited and deleted.
 *
 * @param {object} props
 * @param {"inventory" | "notification" | "replication"} props.kind
 * @param {Can} props.can
 * @param {Node[]} props.rules
 * @param {Node | undefined} props.template undefined if no rule can be created
 * @param {FormField} props.name
 * @param {boolean} [props.isNameFixed]
 * @param {FormField} [props.status]
 * @param {(rule: Node) => FormField[]} props.fields
 * @param {(rule: Node) => string[][]} [props.more] rows that the form does not have
 * @param {(rule: Node) => import("../../parts/menu.js").Action | false} [props.action] one more menu item
 * @param {(old: Node | undefined, next: Node | undefined) => Promise<void>} props.replace
 */
export function Rules({ kind, can, rules, template, name, isNameFixed, status, fields, more, action, replace }) {
  const mayChange = can(TO_CHANGE[kind]);
  const open = (/** @type {Node} */ root, /** @type {boolean} */ isNew) =>
    openDocumentForm({
      title: t(isNew ? `setting.${kind}.create` : "rule.edit"),
      about: t(`setting.${kind}.about`),
      root,
      isNew,
      fields: [...(isNew || !isNameFixed ? [name] : []), ...fields(root), ...(status ? [status] : [])],
      save: (next) => replace(isNew ? undefined : root, next),
    });
  const items = rules.map((rule, at) => {
    const shown = name.get(rule) || t("cors.rule", { number: at + 1 });
    const question = { title: t("rule.delete.title", { name: quoted(shown) }), about: t(`setting.${kind}.delete.about`) };
    const remove = () => confirm({ ...question, action: t("delete"), run: () => replace(rule, undefined) });
    return h(
      Item,
      {
        key: shown,
        name: shown,
        state: status && enabledState(status.get(rule) === "Enabled"),
        actions: [
          mayChange && { text: t("rule.edit"), icon: "settings", run: () => open(rule, false) },
          mayChange && action?.(rule),
          mayChange && { text: t("rule.delete"), icon: "trash", isDanger: true, run: remove },
        ],
      },
      h(Properties, { rows: [...rowsOf(rule, fields(rule)), ...(more?.(rule) ?? [])] }),
    );
  });
  const create = template && h(Button, { icon: "plus", onClick: () => open(template, true) }, t(`setting.${kind}.create`));
  return h(ItemList, { items, none: t(`setting.${kind}.none`) }, ifAllowed(can, [TO_CHANGE[kind]], create));
}

/**
 * Return the children of a document with one rule added, replaced or removed.
 *
 * @param {Node} root
 * @param {Node | undefined} old
 * @param {Node | undefined} next
 */
export const withRule = ({ children }, old, next) =>
  children.toSpliced(old ? children.indexOf(old) : children.length, 1, ...(next ? [next] : []));
