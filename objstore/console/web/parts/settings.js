// Building blocks of settings pages: sections, property lists, lists of rules, and confirmations.

import { visible } from "../format.js";
import { h, useState } from "../preact.js";
import { t } from "../texts.js";
import { Button } from "./button.js";
import { Dialog, openDialog } from "./dialog.js";
import { explain } from "./failure.js";
import { Menu } from "./menu.js";
import { Name } from "./name.js";
import { say } from "./toast.js";

/** @typedef {import("../preact.js").ComponentChildren} Children */
/** @typedef {{text: string, kind?: "good" | "warn" | "bad"}} State */

const PAGE_ROWS = 20;

/** @param {{title: string, children?: Children}} props */
export const Section = ({ title, children }) => h("section", null, h("h2", null, title), h("div", null, children));

/** @param {{rows: string[][]}} props labels with their values; a row with an empty value is left out */
export const Properties = ({ rows }) =>
  h(
    "dl",
    { class: "properties" },
    rows.map(([name, value]) => value && h("div", { key: name }, h("dt", null, name), h("dd", null, h(Name, null, value)))),
  );

/** @param {{name: string, state?: State, actions?: Parameters<typeof Menu>[0]["actions"], children?: Children}} props */
export const Item = ({ name, state, actions, children }) =>
  h(
    "li",
    null,
    h(
      "div",
      null,
      h("strong", null, h(Name, null, name)),
      state && h("span", { class: `state ${state.kind ?? ""}` }, state.text),
      children,
    ),
    actions?.some(Boolean) && h(Menu, { label: t("actions-for", { name: visible(name) }), actions }),
  );

/** @param {{items: Children[], none: string, children?: Children}} props `children` are the buttons below the list */
export function ItemList({ items, none, children }) {
  const [limit, setLimit] = useState(PAGE_ROWS);
  return [
    items.length ? h("ul", { class: "lines rules" }, items.slice(0, limit)) : h("p", null, none),
    h(
      "div",
      { class: "actions" },
      items.length > limit && h(Button, { onClick: () => setLimit(limit * 5) }, t("more")),
      children,
    ),
  ];
}

/**
 * @param {boolean} isOn
 * @returns {State}
 */
export const enabledState = (isOn) => (isOn ? { text: t("rule.enabled"), kind: "good" } : { text: t("rule.disabled") });

/** @param {{title: string, about: string, action: string, isDanger?: boolean, run: () => unknown}} question */
export const confirm = ({ about, isDanger = true, ...rest }) =>
  openDialog((close) => h(Dialog, { ...rest, isDanger, close }, h("p", null, about)));

/** @param {Promise<unknown>} action one that runs outside a dialog, so its error becomes a toast */
export const reportFailure = (action) => void action.catch((error) => say(explain(error), { isError: true }));
