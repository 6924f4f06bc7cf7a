// Which pages of others may use a bucket.

import { writeCors } from "../../bucket_settings.js";
import { Dialog } from "../../parts/dialog.js";
import { Field, Switch } from "../../parts/field.js";
import { h, useState } from "../../preact.js";
import { t } from "../../texts.js";

/** @typedef {import("../../bucket_settings.js").CorsRule} CorsRule */

const READING = ["GET", "HEAD"];
const WRITING = ["PUT", "POST", "DELETE"];

/** @type {CorsRule} */
const NEW_RULE = { id: "", origins: [], methods: READING, headers: ["*"], exposed: ["ETag"], seconds: "3600" };

/** @param {CorsRule} rule */
const formOf = (rule) => ({ origins: rule.origins.join("\n"), mayWrite: rule.methods.some((one) => WRITING.includes(one)) });

/**
 * Apply the fields that the user changed. Everything else in the rule stays as it is.
 *
 * @param {CorsRule} rule
 * @param {ReturnType<typeof formOf>} form
 */
function edited(rule, { origins, mayWrite }) {
  const before = formOf(rule);
  const reading = rule.methods.filter((one) => !WRITING.includes(one));
  return {
    ...rule,
    origins: origins === before.origins ? rule.origins : origins.split(/\s+/).filter(Boolean),
    methods: mayWrite === before.mayWrite ? rule.methods : mayWrite ? [...reading, ...WRITING] : reading,
  };
}

/**
 * Edit the origins and the write access of each rule. A rule without origins or methods is removed.
 *
 * @param {{bucket: string, rules: CorsRule[], close: () => void, reload: () => Promise<void>}} props
 */
export function CorsEditor({ bucket, rules, close, reload }) {
  const shown = rules.length ? rules : [NEW_RULE];
  const [forms, setForms] = useState(shown.map(formOf));
  const next = shown.map((rule, at) => edited(rule, forms[at])).filter((rule) => rule.origins.length && rule.methods.length);
  const isUnchanged = JSON.stringify(next) === JSON.stringify(rules);
  return h(
    Dialog,
    { title: t("cors"), action: t("save"), close, isUnchanged, run: () => writeCors(bucket, next).then(reload) },
    forms.map((form, at) => [
      forms.length > 1 && h("h3", null, t("cors.rule", { number: at + 1 })),
      h(Field, {
        label: t("cors.origins"),
        value: form.origins,
        onInput: (origins) => setForms(forms.with(at, { ...form, origins })),
        rows: 4,
        isCode: true,
        hint: t("cors.hint"),
        autofocus: at === 0,
      }),
      h(Switch, {
        label: t("cors.write"),
        checked: form.mayWrite,
        onChange: (mayWrite) => setForms(forms.with(at, { ...form, mayWrite })),
      }),
    ]),
  );
}
