// Fields of forms, each with its label, a hint and what is wrong with it.

import { h, useId } from "../preact.js";

/**
 * @param {{label: string, value: string, onInput: (value: string) => void, hint?: string, problem?: string, type?: string,
 *   autocomplete?: string, autofocus?: boolean, required?: boolean, placeholder?: string, isCode?: boolean, rows?: number,
 *   suggestions?: string[]}} props
 */
export function Field({
  label,
  value,
  onInput,
  hint,
  problem,
  type = "text",
  autocomplete = "off",
  autofocus,
  required,
  placeholder,
  isCode,
  rows,
  suggestions,
}) {
  const id = useId();
  const shared = {
    id,
    value,
    required,
    placeholder,
    autocomplete,
    autofocus,
    class: isCode ? "code" : "",
    spellcheck: false,
    autocapitalize: "none",
    "aria-invalid": problem ? true : undefined,
    "aria-describedby": hint || problem ? `${id}-more` : undefined,
    onInput: (/** @type {Event} */ event) => onInput(/** @type {HTMLInputElement} */ (event.target).value),
  };
  return h(
    "div",
    { class: "field" },
    h("label", { for: id }, label),
    rows ? h("textarea", { ...shared, rows }) : h("input", { ...shared, type, step: "any", list: suggestions && `${id}-list` }),
    suggestions && h("datalist", { id: `${id}-list` }, suggestions.map((name) => h("option", { value: name, key: name }))),
    (problem || hint) && h("p", { id: `${id}-more`, class: problem ? "problem" : "quiet" }, problem || hint),
  );
}

/**
 * @param {{label: string, checked: boolean, onChange: (checked: boolean) => void, hint?: string}} props
 */
export function Switch({ label, checked, onChange, hint }) {
  const id = useId();
  return h(
    "div",
    { class: "switch" },
    h("input", {
      id,
      type: "checkbox",
      role: "switch",
      checked,
      "aria-describedby": hint && `${id}-more`,
      onChange: () => onChange(!checked),
    }),
    h("label", { for: id }, label),
    hint && h("p", { id: `${id}-more`, class: "quiet" }, hint),
  );
}

/**
 * @param {{label: string, value: string, options: [string, string][], onChange: (value: any) => void, hint?: string}} props
 *   `onChange` gets the name of an option
 */
export function Choice({ label, value, options, onChange, hint }) {
  const id = useId();
  return h(
    "div",
    { class: "field" },
    h("label", { for: id }, label),
    h(
      "select",
      {
        id,
        value,
        "aria-describedby": hint ? `${id}-more` : undefined,
        onChange: (/** @type {Event} */ event) => onChange(/** @type {HTMLSelectElement} */ (event.target).value),
      },
      options.map(([name, text]) => h("option", { value: name, key: name }, text)),
    ),
    hint && h("p", { id: `${id}-more`, class: "quiet" }, hint),
  );
}
