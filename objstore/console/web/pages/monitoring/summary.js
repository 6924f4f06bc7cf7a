// The summary of a health report: which requests work, what the next drive failure would cost, and what to do.
// The server chooses the sentences in `health/summary.py`. The brief report has no limits for nodes: see `next-loss`.

import { h } from "../../preact.js";
import { hasText, t } from "../../texts.js";

/**
 * Return the text of a sentence, or nothing if the key is from a later release.
 *
 * @param {Api.SummarySentence} sentence
 */
function translate({ key, counts, is_additional, nodes }) {
  const name = `summary.${key}`;
  const what = t(is_additional ? "summary.more-drives" : "summary.drives", { count: counts.drives ?? 0 });
  return hasText(name) ? [t(name, { what, without: nodes.join(" --without ") })] : [];
}

/** @type {(label: string, sentences: Api.SummarySentence[]) => [string, string]} */
const line = (label, sentences) => [label, sentences.flatMap(translate).join(" ")];

/**
 * A healthy store has no next step, and a node of an older release sends no summary.
 *
 * @param {{report?: Api.HealthReport}} props
 */
export function Summary({ report }) {
  if (!report?.summary) return null;
  return [
    line(t("summary.requests"), report.summary.requests),
    line(t("summary.redundancy"), report.summary.redundancy),
    line(t("summary.step"), report.summary.next_step),
  ]
    .filter(([, text]) => text)
    .map(([label, text]) => h("p", { key: label }, h("strong", null, label), " ", text));
}
