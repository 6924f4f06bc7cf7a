// The tags of an object, changed in place.

import { isEqual } from "../../documents.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Field } from "../../parts/field.js";
import { Name } from "../../parts/name.js";
import { h, useState } from "../../preact.js";
import { writeTags } from "../../s3.js";
import { t } from "../../texts.js";

const TAGS_MAX = 10;

/** @typedef {[string, string]} Tag */

/**
 * @param {{tags: Tag[], bucket: string, keyName: string, version?: string, mayEdit: boolean,
 *   changed: () => Promise<void>}} props
 */
export function Tags({ tags, bucket, keyName, version, mayEdit, changed }) {
  const save = async (/** @type {Tag[]} */ next) => {
    await writeTags(bucket, keyName, next, version);
    await changed();
  };
  return h(
    "div",
    null,
    tags.length > 0 &&
      h(
        "ul",
        { class: "tags" },
        tags.map(([name, value]) => h("li", { class: "chip", key: name }, h(Name, null, value ? `${name}: ${value}` : name))),
      ),
    mayEdit
      ? h(
          Button,
          {
            kind: "quiet",
            icon: tags.length ? "settings" : "plus",
            onClick: () => openDialog((close) => h(Editor, { tags, save, close })),
          },
          t(tags.length ? "tags.change" : "tags.add"),
        )
      : !tags.length && h("p", { class: "quiet" }, t("none")),
  );
}

/** @param {{tags: Tag[], save: (tags: Tag[]) => Promise<void>, close: () => void}} props */
function Editor({ tags, save, close }) {
  const [edited, setEdited] = useState(tags);
  return h(
    Dialog,
    { title: t("tags"), action: t("save"), close, isUnchanged: isEqual(edited, tags), run: () => save(edited) },
    h("p", { class: "quiet" }, t("tags.about")),
    h(TagFields, { tags, onChange: setEdited, autofocus: true }),
  );
}

/**
 * A row of fields for each tag, and an empty row for the next.
 *
 * @param {{tags: Tag[], onChange: (tags: Tag[]) => void, autofocus?: boolean}} props `tags` is the initial value
 */
export function TagFields({ tags, onChange, autofocus = false }) {
  const [rows, setRows] = useState(/** @type {Tag[]} */ ([...tags, ["", ""]]));
  const change = (/** @type {number} */ at, /** @type {Tag} */ row) => {
    const next = rows.with(at, row);
    const isFull = next.length >= TAGS_MAX || next[next.length - 1][0] === "";
    setRows(isFull ? next : [...next, ["", ""]]);
    onChange(next.filter(([name]) => name));
  };
  return rows.map(([name, value], at) =>
    h(
      "div",
      { class: "pair", key: at },
      h(Field, { label: t("tags.name"), value: name, onInput: (next) => change(at, [next, value]), autofocus: autofocus && !at }),
      h(Field, { label: t("tags.value"), value, onInput: (next) => change(at, [name, next]) }),
    ),
  );
}
