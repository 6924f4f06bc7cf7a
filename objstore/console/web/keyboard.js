// The keyboard, beside what browsers do by themselves. Single letters can be switched off, for people who speak to their machine.

import { Dialog, openDialog } from "./parts/dialog.js";
import { Switch } from "./parts/field.js";
import { h, useEffect, useState } from "./preact.js";
import { t } from "./texts.js";

const REMEMBERED = "objstore.keys";

export const areKeysOn = () => localStorage.getItem(REMEMBERED) !== "off";

/** @param {EventTarget | null} target */
const isTyping = (target) => target instanceof HTMLElement && target.matches("input:not([type=checkbox]), textarea, select");

/** Listen for `/` and `?` while the frame is shown. */
export function useKeys() {
  useEffect(() => {
    const onKeyDown = (/** @type {KeyboardEvent} */ event) => {
      const isPlain = !event.ctrlKey && !event.metaKey && !event.altKey;
      if (!isPlain || !areKeysOn() || isTyping(event.target) || document.querySelector("dialog[open]")) return;
      if (event.key === "/") {
        event.preventDefault();
        /** @type {HTMLElement | null} */ (document.querySelector("input[type=search]"))?.focus();
      } else if (event.key === "?") {
        openDialog((close) => h(Dialog, { title: t("keys.title"), close }, h(KeysHelp, { isOn: true })));
      }
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
}

/**
 * Let arrows move between the rows of a table, by the links in them; Space selects and Delete deletes the row.
 *
 * @param {KeyboardEvent} event
 * @param {{select?: (row: number) => void, remove?: (row: number) => void}} actions
 */
export function onRowKey(event, { select, remove }) {
  const table = /** @type {HTMLElement} */ (event.currentTarget);
  const links = /** @type {HTMLElement[]} */ ([...table.querySelectorAll(".row-link")]);
  const at = links.indexOf(/** @type {HTMLElement} */ (event.target));
  if (at < 0 || event.ctrlKey || event.metaKey || event.altKey) return;
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  const action = { " ": select, Delete: remove }[event.key];
  if (!areKeysOn() || (!step && !action)) return;
  event.preventDefault();
  if (step) links[at + step]?.focus();
  else action?.(at);
}

/** @param {{isOn: boolean}} props */
export function KeysHelp({ isOn }) {
  const [on, setOn] = useState(isOn);
  const toggle = (/** @type {boolean} */ next) => {
    localStorage.setItem(REMEMBERED, next ? "on" : "off");
    setOn(next);
  };
  const rows = /** @type {const} */ ([
    ["/", "keys.search"],
    ["↑ ↓", "keys.move"],
    ["Enter", "keys.open"],
    ["Space", "keys.select"],
    ["Del", "keys.delete"],
    ["?", "keys.help"],
  ]);
  return h(
    "div",
    null,
    h(
      "dl",
      { class: "keys" },
      rows.map(([key, text]) => [h("dt", null, h("kbd", null, key)), h("dd", null, t(text))]),
    ),
    h(Switch, { label: t("keys.on"), checked: on, onChange: toggle }),
  );
}
