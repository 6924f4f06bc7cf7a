// Parts of the bucket settings that name a missing permission in place of a setting or its buttons.

import { explain } from "../../parts/failure.js";
import { showCurrent, showLoaded } from "../../parts/page.js";
import { h } from "../../preact.js";
import { RequestError } from "../../request.js";
import { t } from "../../texts.js";

/** @typedef {{bucket: string, can: import("../../permissions.js").Can}} SectionProps */

/**
 * Show buttons if the user has the permissions, and else name those that are missing.
 *
 * @param {import("../../permissions.js").Can} can
 * @param {string[]} needs
 * @param {import("../../preact.js").ComponentChildren} buttons
 * @param {"needs-to-change" | "needs-to-restore"} [text]
 */
export function ifAllowed(can, needs, buttons, text = "needs-to-change") {
  const missing = needs.filter((action) => !can(action));
  return missing.length ? h("p", { class: "quiet" }, t(text, { action: missing.join(", ") })) : buttons;
}

/**
 * A denial is not a failure that a retry could resolve.
 *
 * @param {Error | undefined} error
 */
const isDenied = (error) => error instanceof RequestError && error.code === "AccessDenied";

/** @type {typeof showCurrent} */
export const showSetting = (loaded, draw) =>
  isDenied(loaded.error)
    ? h("div", { class: "shown", "aria-busy": loaded.isLoading }, h("p", { class: "quiet" }, explain(loaded.error)))
    : showCurrent(loaded, draw);

/** @type {typeof showLoaded} */
export const showStatus = (loaded, draw) => (isDenied(loaded.error) ? showSetting(loaded, draw) : showLoaded(loaded, draw));
