// A table whose rows describe objects: a key, followed by plain columns.

import { h } from "../preact.js";
import { t } from "../texts.js";
import { Name } from "./name.js";

/** @param {{caption: string, columns: string[], rows: string[][]}} props each row is a key and one text per column */
export const KeyTable = ({ caption, columns, rows }) =>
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
        [t("fact.key"), ...columns].map((name) => h("th", { scope: "col" }, name)),
      ),
    ),
    h(
      "tbody",
      null,
      rows.map(([key, ...cells]) =>
        h(
          "tr",
          null,
          h("th", { scope: "row" }, h(Name, null, key)),
          cells.map((cell) => h("td", null, cell)),
        ),
      ),
    ),
  );
