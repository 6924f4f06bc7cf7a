// The losses that the store survives now, and the components that limit them.

import { h } from "../../preact.js";
import { ask } from "../../request.js";
import { useLoaded } from "../../state/loading.js";
import { useRepeated } from "../../state/polling.js";
import { t, textOr } from "../../texts.js";

const LOOK_MS = 10_000;
const GUARANTEES = /** @type {const} */ (["no_data_loss", "older_writes", "reads", "writes"]);
const KINDS = /** @type {const} */ (["nodes", "drives", "data_drives", "catalog_drives", "zones", "drives_after_node"]);
const HEADINGS = /** @type {const} */ ({
  guarantee: "tolerance.guarantee",
  nodes: "tolerance.nodes",
  drives: "tolerance.drives",
  data_drives: "tolerance.data-drives",
  catalog_drives: "tolerance.catalog-drives",
  zones: "tolerance.zones",
  drives_after_node: "tolerance.after-node",
});

export function Tolerance() {
  const { data, error, reload } = useLoaded(
    (signal) => /** @type {Promise<Api.FaultTolerance>} */ (ask("GET", "api/v1/tolerance", undefined, signal)),
    [],
  );
  useRepeated(reload, LOOK_MS);
  // Figures from before a failed request could claim too much.
  if (!data || error) return null;
  const kinds = KINDS.filter((kind) => data.reads[kind]);
  const limits = GUARANTEES.flatMap((name) => kinds.map((kind) => data[name]?.[kind]));
  const components = [...new Set(limits.flatMap((limit) => limit?.limited_by ?? []))].sort();
  const title = t(data.is_lower_bound ? "tolerance.at-least" : "tolerance.title");
  const goal = data.data && data.data !== "two-nodes" ? [t("tolerance.goal", { goal: data.data })] : [];
  return h(
    "section",
    { class: "tolerance" },
    h("h2", null, title),
    h(
      "table",
      { class: "rows" },
      h("caption", { class: "unseen" }, title),
      h(
        "thead",
        null,
        h(
          "tr",
          null,
          /** @type {const} */ (["guarantee", ...kinds]).map((name) => h("th", { scope: "col" }, t(HEADINGS[name]))),
        ),
      ),
      h(
        "tbody",
        null,
        GUARANTEES.filter((name) => data[name]).map((name) =>
          h(
            "tr",
            null,
            h("th", { scope: "row" }, textOr(`tolerance.${name.replaceAll("_", "-")}`, name)),
            kinds.map((kind) =>
              h("td", null, limitWords(data[name]?.[kind], kind === "drives_after_node" ? "–" : t("tolerance.failing"))),
            ),
          ),
        ),
      ),
    ),
    h("p", { class: "quiet" }, t("tolerance.parts", { parts: components.map(partName).join(", ") })),
    data.older_writes && h("p", { class: "quiet" }, t("tolerance.older-writes.about")),
    h("p", { class: "quiet" }, [t("tolerance.chosen", { count: data.tolerance }), ...goal, ...data.notes].join(" ")),
  );
}

/** @param {string} name */
const partName = (name) => textOr(`tolerance.part.${name.replace(" ", "-")}`, name);

/**
 * @param {Api.LossLimit | null | undefined} limit
 * @param {string} negative the text for -1
 */
function limitWords(limit, negative) {
  if (!limit) return "";
  const components = limit.limited_by.map((name) => textOr(`tolerance.by.${name.replace(" ", "-")}`, name));
  return `${limit.count < 0 ? negative : limit.count} (${components.join(", ") || t("tolerance.all")})`;
}
