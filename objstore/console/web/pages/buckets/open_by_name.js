// Opens a bucket or a prefix by name, for users who cannot list all buckets. The browser remembers the names.

import { Button } from "../../parts/button.js";
import { Field } from "../../parts/field.js";
import { Icon } from "../../parts/icon.js";
import { Name } from "../../parts/name.js";
import { h, useState } from "../../preact.js";
import { go, href } from "../../router.js";
import { t } from "../../texts.js";

const REMEMBERED = "objstore.buckets";
const NAMES_MAX = 20;

/** @returns {string[]} */
const opened = () => JSON.parse(localStorage.getItem(REMEMBERED) ?? "[]");

/**
 * Return the link to a prefix. The part after its last slash becomes the filter.
 *
 * @param {string} bucket
 * @param {string} prefix
 */
export function prefixHref(bucket, prefix) {
  const end = prefix.lastIndexOf("/") + 1;
  return href("browse", bucket, prefix.slice(0, end), { find: prefix.slice(end) });
}

/** @param {string} name `BUCKET` or `BUCKET/PREFIX` */
function nameHref(name) {
  const [bucket, ...rest] = name.split("/");
  return prefixHref(bucket, rest.join("/"));
}

/** @param {{listed: string[]}} props names that stand above anyway */
export function ByName({ listed }) {
  const others = opened().filter((one) => !listed.includes(one));
  const [name, setName] = useState("");
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const typed = name.trim().replace(/^s3:\/\//, "");
    localStorage.setItem(REMEMBERED, JSON.stringify([...new Set([typed, ...opened()])].slice(0, NAMES_MAX)));
    go(nameHref(typed));
  };
  return h(
    "div",
    { class: "finder" },
    h("p", { class: "quiet" }, t("by-name.about")),
    h(
      "form",
      { class: "test", onSubmit: submit },
      h(Field, { label: t("by-name"), value: name, onInput: setName, required: true }),
      h(Button, { type: "submit" }, t("open")),
    ),
    others.length > 0 &&
      h(
        "ul",
        { class: "lines" },
        others.map((one) =>
          h(
            "li",
            { key: one },
            h("a", { class: "row-link", href: nameHref(one) }, h(Icon, { name: "bucket" }), h(Name, null, one)),
          ),
        ),
      ),
  );
}
