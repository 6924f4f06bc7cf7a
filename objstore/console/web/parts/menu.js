// A button that opens a list of actions. Arrows move, Escape and a click elsewhere close it, the focus returns.

import { h, useEffect, useRef, useState } from "../preact.js";
import { Icon } from "./icon.js";

/**
 * @typedef {{icon?: import("./icon.js").IconName, text: string, run?: () => void, href?: string, isDanger?: boolean,
 *   download?: boolean, isChosen?: boolean}} Action
 */

/**
 * @param {{label: string, icon?: import("./icon.js").IconName, text?: string, kind?: "quiet" | "plain" | "main",
 *   actions: (Action | false | undefined)[], isUp?: boolean}} props
 */
export function Menu({ label, icon = "more", text, kind = "quiet", actions, isUp = false }) {
  const [isOpen, setOpen] = useState(false);
  const frame = useRef(/** @type {HTMLDivElement | null} */ (null));
  const close = () => {
    setOpen(false);
    frame.current?.querySelector("button")?.focus();
  };
  useEffect(() => {
    if (!isOpen) return undefined;
    items(frame.current)[0]?.focus();
    const outside = (/** @type {Event} */ event) =>
      !frame.current?.contains(/** @type {Node} */ (event.target)) && setOpen(false);
    document.addEventListener("pointerdown", outside);
    return () => document.removeEventListener("pointerdown", outside);
  }, [isOpen]);
  const onKeyDown = (/** @type {KeyboardEvent} */ event) => {
    if (!isOpen) return;
    event.stopPropagation();
    if (event.key === "Escape") event.preventDefault(); // keeps a surrounding dialog open
    if (event.key === "Escape" || event.key === "Tab") close();
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    const all = items(frame.current);
    const at = all.indexOf(/** @type {HTMLElement} */ (document.activeElement));
    all[(at + step + all.length) % all.length]?.focus();
  };
  return h(
    "div",
    { class: "menu", ref: frame, onKeyDown },
    h(
      "button",
      {
        type: "button",
        class: `button ${kind} ${text ? "" : "bare"}`,
        "aria-haspopup": "menu",
        "aria-expanded": isOpen,
        "aria-label": label,
        title: text ? undefined : label,
        onClick: () => setOpen(!isOpen),
      },
      h(Icon, { name: icon }),
      text && h("span", null, text),
    ),
    isOpen &&
      h(
        "div",
        { class: `menu-list ${isUp ? "up" : ""}`, role: "menu", "aria-label": label },
        actions.map((action) => action && h(Item, { ...action, key: action.text, close })),
      ),
  );
}

/** @param {Action & {close: () => void}} props */
function Item({ icon, text, run, href, isDanger, download, isChosen, close }) {
  const inside = [h(Icon, { name: icon ?? "check", class: icon || isChosen ? "" : "hidden" }), h("span", null, text)];
  const shared = { class: `menu-item ${isDanger ? "danger" : ""}`, tabIndex: -1 };
  const role = isChosen === undefined ? "menuitem" : "menuitemradio";
  if (href) return h("a", { ...shared, role, href, download, onClick: () => (close(), run?.()) }, inside);
  return h("button", { ...shared, role, type: "button", "aria-checked": isChosen, onClick: () => (close(), run?.()) }, inside);
}

/** @param {HTMLElement | null} frame */
const items = (frame) => /** @type {HTMLElement[]} */ ([...(frame?.querySelectorAll(".menu-item") ?? [])]);
