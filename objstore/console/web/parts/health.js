// How the store is, in a sentence, with what somebody should do below it.

import { h } from "../preact.js";
import { said } from "../texts.js";
import { Icon } from "./icon.js";
import { Name } from "./name.js";

export const HEALTH_KINDS = /** @type {const} */ ({
  healthy: "good",
  healing: "warn",
  unknown: "warn",
  degraded: "bad",
  failing: "bad",
});

/** @param {Api.Problem} problem */
export const problemText = ({ text, nodes }) => (nodes.length ? `${nodes.join(", ")}: ` : "") + said(text);

/**
 * The properties of `Health` for a report. Without one, the health is unknown.
 *
 * @param {Api.HealthReport | undefined} report
 * @param {boolean} isFragile a healthy store is shown with a warning
 */
export const healthOf = (report, isFragile) => ({
  kind: HEALTH_KINDS[!report || (isFragile && report.health === "healthy") ? "unknown" : report.health],
  problems: Object.fromEntries((report?.problems ?? []).map(problemText).entries()),
});

/**
 * @param {{kind: "good" | "warn" | "bad", title: string, problems: Record<string, string>,
 *   children?: import("../preact.js").ComponentChildren}} props
 */
export const Health = ({ kind, title, problems, children }) =>
  h(
    "div",
    { class: `note health ${kind}` },
    h(Icon, { name: kind === "good" ? "check" : "warning" }),
    h(
      "div",
      null,
      h("p", null, h("strong", null, title)),
      children,
      Object.entries(problems).map(([name, text]) => h("p", { key: name }, h(Name, null, said(text)))),
    ),
  );
