// A table whose rows describe objects: a key, followed by plain columns.

import { h } from "../preact.js";
import { t } from "../texts.js";
import { Name } from "./name.js";

/**
 * @param {{caption: string, first?: string, columns: string[], rows: import("../preact.js").ComponentChildren[][]}} props
 *   each row starts with its name
 */
export const KeyTable = ({ caption, first = t("fact.key"), columns, rows }) =>
  h(
    "table",
    { class: "rows key-table" },
    h("caption", { class: "unseen" }, caption),
    h(
      "thead",
      null,
      h(
        "tr",
        null,
        [first, ...columns].map((name) => h("th", { scope: "col" }, name)),
      ),
    ),
    h(
      "tbody",
      null,
      rows.map(([key, ...cells]) =>
        h(
          "tr",
          null,
          h("th", { scope: "row" }, typeof key === "string" ? h(Name, null, key) : key),
          cells.map((cell) => h("td", null, cell)),
        ),
      ),
    ),
  );
