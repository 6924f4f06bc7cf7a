// A folder that the user may not list: links to the prefixes that can be listed, and a form to open anything else by name.

import { listBuckets } from "../../admin.js";
import { Button } from "../../parts/button.js";
import { Field } from "../../parts/field.js";
import { Icon } from "../../parts/icon.js";
import { Name } from "../../parts/name.js";
import { Empty } from "../../parts/page.js";
import { h, useState } from "../../preact.js";
import { go, href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { prefixHref } from "../buckets/open_by_name.js";

/** @param {{bucket: string, folder: string, mayWrite: boolean}} props */
export function Unlisted({ bucket, folder, mayWrite }) {
  const [name, setName] = useState(folder);
  const { data } = useLoaded((signal) => listBuckets({ prefix: bucket, limit: 1 }, signal), [bucket]);
  const prefixes = data?.buckets.find((row) => row.name === bucket)?.prefixes ?? [];
  const open = (/** @type {Event} */ event) => {
    event.preventDefault();
    go(href(name.endsWith("/") ? "browse" : "object", bucket, name));
  };
  const link = (/** @type {string} */ prefix) =>
    h("a", { class: "row-link", href: prefixHref(bucket, prefix) }, h(Icon, { name: "folder" }), h(Name, null, prefix || bucket));
  return [
    h(Empty, { icon: mayWrite ? "upload" : "deny", title: t("unlisted") }, mayWrite && h("p", null, t("nothing-here.about"))),
    h(
      "div",
      { class: "finder" },
      prefixes.length > 0 && [
        h("p", { class: "quiet" }, t("unlisted.prefixes")),
        h(
          "ul",
          { class: "lines" },
          prefixes.map((prefix) => h("li", { key: prefix }, link(prefix))),
        ),
      ],
      h(
        "form",
        { class: "test", onSubmit: open },
        h(Field, { label: t("unlisted.open"), value: name, onInput: setName, required: true }),
        h(Button, { type: "submit" }, t("open")),
      ),
    ),
  ];
}
