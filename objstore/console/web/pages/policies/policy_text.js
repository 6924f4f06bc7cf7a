// Policies as sentences, and as the text that they are.

import { indentJson } from "../../json_text.js";
import { Dialog } from "../../parts/dialog.js";
import { Field } from "../../parts/field.js";
import { Name } from "../../parts/name.js";
import { h, useState } from "../../preact.js";
import { hasText, locale, t } from "../../texts.js";

/** @typedef {import("../../bucket_settings.js").Policy} Policy */
/** @typedef {import("../../bucket_settings.js").Statement} Statement */

const ARN = "arn:aws:s3:::";
const ACTIONS_SHOWN = 6;

/**
 * Return the strings of an element. While a policy is being typed, an element can hold anything.
 *
 * @param {unknown} value
 */
const listOf = (value) => /** @type {string[]} */ ([value].flat().filter((one) => typeof one === "string"));

/** @param {string[]} names */
function join(names) {
  const shown =
    names.length > ACTIONS_SHOWN
      ? [...names.slice(0, ACTIONS_SHOWN), t("and-more", { count: names.length - ACTIONS_SHOWN })]
      : names;
  return new Intl.ListFormat(locale(), { type: "conjunction" }).format(shown);
}

/** @param {string} action */
function actionWords(action) {
  const known = `do.${action}`;
  return hasText(known) ? t(known) : action;
}

/** @param {Statement} statement */
function who({ Principal, NotPrincipal }) {
  if (NotPrincipal) return t("who.all-but");
  if (!Principal) return "";
  const named = typeof Principal === "string" ? [Principal] : listOf(Object.values(Principal).flat());
  return named.includes("*") ? t("who.everybody") : join(named.map((arn) => arn.split(/[:/]/).at(-1) ?? arn));
}

/**
 * Say what a statement means: who may or may not do what, where.
 *
 * @param {Statement} statement
 */
export function sentence(statement) {
  const { Action, NotAction, Resource, NotResource, Condition } = statement;
  const actions = Action ? join(listOf(Action).map(actionWords)) : t("do.all-but", { actions: join(listOf(NotAction)) });
  const places = listOf(Resource ?? NotResource).map((arn) =>
    arn === "*" || arn === `${ARN}*` ? t("where.all") : arn.replace(ARN, "").replace(/\/\*$/, ""),
  );
  const where = places.length ? t(NotResource ? "where.not" : "where", { places: join([...new Set(places)]) }) : "";
  return [who(statement), actions, where, Condition && t("where.condition")].filter(Boolean).join(" · ");
}

/** @param {{policy: Policy}} props */
export const Sentences = ({ policy }) =>
  h(
    "ul",
    { class: "sentences" },
    [policy.Statement].flat().map((statement, at) => {
      if (!statement) return null;
      const isAllowed = statement.Effect === "Allow";
      return h(
        "li",
        { key: at },
        h("span", { class: `state ${isAllowed ? "good" : "bad"}` }, t(isAllowed ? "policy.allow" : "policy.deny")),
        h(Name, null, sentence(statement)),
      );
    }),
  );

/**
 * Change the text of a policy, and see while typing what it means.
 *
 * @param {{title: string, text: string, isNew?: boolean, hint?: string, close: () => void,
 *   save: (text: string) => Promise<void>, children?: import("../../preact.js").ComponentChildren}} props `isNew` means that the
 *   text is a template and not yet stored
 */
export function PolicyEditor({ title, text, isNew, hint, close, save, children }) {
  const [loaded] = useState(() => indentJson(text));
  const [typed, setTyped] = useState(loaded);
  let problem = "";
  /** @type {Policy | undefined} */
  let policy;
  try {
    policy = typed.trim() ? JSON.parse(typed) : undefined;
  } catch (error) {
    problem = /** @type {Error} */ (error).message;
  }
  // A text area returns LF for CRLF.
  const isUnchanged = !isNew && typed.replaceAll("\r", "") === loaded.replaceAll("\r", "");
  return h(
    Dialog,
    { title, action: t("save"), close, run: () => save(typed), isReady: !problem, isUnchanged, isWide: true },
    children,
    h(Field, { label: "JSON", value: typed, onInput: setTyped, rows: 14, isCode: true, hint, problem }),
    policy?.Statement && h(Sentences, { policy }),
  );
}
