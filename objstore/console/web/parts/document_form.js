// A dialog that edits an XML document through a list of fields. It applies only the fields that the user changed.

import { childOf, node, textOf, withPath } from "../documents.js";
import { h, useState } from "../preact.js";
import { t } from "../texts.js";
import { Dialog, openDialog } from "./dialog.js";
import { Choice, Field, Switch } from "./field.js";

/** @typedef {import("../documents.js").Node} Node */
/** @typedef {{get: (root: Node) => string, set: (root: Node, value: string) => Node}} Binding */
/**
 * @typedef {object} Appearance
 * @property {string} label
 * @property {string} [hint]
 * @property {"switch" | "several" | "number"} [type] a switch is "Enabled" or "Disabled"; several values are one per line
 * @property {string[] | string[][]} [options] values, or values with their texts
 * @property {boolean} [required]
 */
/** @typedef {Binding & Appearance} FormField */

const BUCKET_ARN = "arn:aws:s3:::";

/**
 * Bind a field to the text of an element. An empty field removes the element.
 *
 * @param {string[]} path
 * @returns {Binding}
 */
export const textAt = (...path) => ({
  get: (root) => textOf(root, ...path),
  set: (root, value) => withPath(root, path, value || undefined),
});

/**
 * Bind a bucket name to an element that holds its ARN. Other ARNs are shown and stored in full.
 *
 * @param {string[]} path
 * @returns {Binding}
 */
export const bucketAt = (...path) => ({
  get: (root) => textOf(root, ...path).replace(BUCKET_ARN, ""),
  set: (root, value) => withPath(root, path, value.startsWith("arn:") ? value : BUCKET_ARN + value),
});

/**
 * Bind several values to a repeated element.
 *
 * @param {string} name
 * @param {string} [container] the element that holds them, if it is not the root
 * @returns {Binding}
 */
export function listAt(name, container) {
  const siblings = (/** @type {Node} */ root) => (container ? childOf(root, container) : root)?.children ?? [];
  return {
    get: (root) =>
      siblings(root)
        .flatMap((one) => (one.name === name ? [one.text] : []))
        .join("\n"),
    set: (root, value) => {
      const next = [...siblings(root).filter((one) => one.name !== name), ...linesOf(value).map((text) => node(name, text))];
      return container ? withPath(root, [container], next.length ? next : undefined) : node(root.name, next);
    },
  };
}

/** @param {string} value */
export const linesOf = (value) => value.split("\n").filter(Boolean);

/**
 * @typedef {object} Form
 * @property {string} title
 * @property {string} [about]
 * @property {Node} root the stored document, or the template of a new one
 * @property {boolean} isNew
 * @property {FormField[]} fields
 * @property {(root: Node) => Promise<unknown>} save
 */

/** @param {Form} form */
export const openDocumentForm = (form) => openDialog((close) => h(DocumentForm, { ...form, close }));

/** @param {Form & {close: () => void}} props */
function DocumentForm({ title, about, root, isNew, fields, save, close }) {
  const stored = fields.map(({ get }) => get(root));
  const [values, setValues] = useState(stored);
  const next = fields.reduce((tree, { set }, at) => (values[at] === stored[at] ? tree : set(tree, values[at])), root);
  const isReady = fields.every(({ required }, at) => !required || values[at]);
  return h(
    Dialog,
    { title, action: t("save"), close, isReady, isUnchanged: !isNew && next === root, run: () => save(next) },
    about && h("p", { class: "quiet" }, about),
    fields.map((field, at) =>
      h(Control, {
        ...field,
        stored: stored[at],
        value: values[at],
        autofocus: at === 0,
        onChange: (value) => setValues((old) => old.with(at, value)),
      }),
    ),
  );
}

/** @param {Appearance & {stored: string, value: string, autofocus: boolean, onChange: (value: string) => void}} props */
function Control({ label, hint, type, options, required, stored, value, autofocus, onChange }) {
  if (type === "switch") {
    return h(Switch, { label, hint, checked: value === "Enabled", onChange: (isOn) => onChange(isOn ? "Enabled" : "Disabled") });
  }
  if (!options) return h(Field, { label, hint, type, required, value, autofocus, onInput: onChange });
  // A stored value that the console does not offer remains a choice.
  const choices = new Map(options.map((one) => (typeof one === "string" ? [one, one] : [one[0], one[1]])));
  for (const one of linesOf(stored)) if (!choices.has(one)) choices.set(one, one);
  if (type !== "several") return h(Choice, { label, hint, value, options: [...choices], onChange });
  const chosen = linesOf(value);
  const toggle = (/** @type {string} */ name) =>
    onChange((chosen.includes(name) ? chosen.filter((one) => one !== name) : [...chosen, name]).join("\n"));
  return h(
    "fieldset",
    { class: "several" },
    h("legend", null, label),
    [...choices].map(([name, text]) => h(Switch, { label: text, checked: chosen.includes(name), onChange: () => toggle(name) })),
  );
}
