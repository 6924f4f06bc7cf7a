// Buttons, and links that look like them.

import { h } from "../preact.js";
import { Icon } from "./icon.js";

/**
 * @typedef {object} ButtonProps
 * @property {import("../preact.js").ComponentChildren} [children]
 * @property {import("./icon.js").IconName} [icon]
 * @property {"main" | "plain" | "quiet" | "danger"} [kind]
 * @property {string} [label] for people who do not see the drawing; without text it is also shown under the pointer
 * @property {() => void} [onClick]
 * @property {boolean} [disabled]
 * @property {string} [why] why it is disabled
 * @property {"button" | "submit"} [type]
 * @property {boolean} [pressed]
 * @property {boolean} [autofocus]
 */

/** @param {ButtonProps} props */
export function Button({ children, icon, kind = "plain", label, onClick, disabled, why, type = "button", pressed, autofocus }) {
  const name = children ? undefined : label;
  return h(
    "button",
    {
      class: `button ${kind} ${children ? "" : "bare"}`,
      type,
      onClick,
      disabled,
      title: why ?? name,
      "aria-label": label,
      "aria-pressed": pressed,
      autofocus,
    },
    icon && h(Icon, { name: icon }),
    children && h("span", null, children),
  );
}

/**
 * @param {{href: string, children?: import("../preact.js").ComponentChildren, icon?: import("./icon.js").IconName,
 *   kind?: "main" | "plain" | "quiet", label?: string, download?: boolean, onClick?: () => void}} props
 */
export function LinkButton({ href, children, icon, kind = "plain", label, download, onClick }) {
  const name = children ? undefined : label;
  return h(
    "a",
    { class: `button ${kind} ${children ? "" : "bare"}`, href, title: name, "aria-label": label, download, onClick },
    icon && h(Icon, { name: icon }),
    children && h("span", null, children),
  );
}
