// The way from all buckets to the folder in view.

import { Name } from "../../parts/name.js";
import { h } from "../../preact.js";
import { href } from "../../router.js";
import { t } from "../../texts.js";

/**
 * @param {{bucket: string, folder: string, isComplete?: boolean}} props complete: the folder is a link, too,
 *   because something in it is open
 */
export function Path({ bucket, folder, isComplete = false }) {
  const parts = folder.split("/").slice(0, -1);
  const steps = [
    { name: bucket, to: href("browse", bucket) },
    ...parts.map((name, at) => ({ name: name || "/", to: href("browse", bucket, `${parts.slice(0, at + 1).join("/")}/`) })),
  ];
  const shown = isComplete ? steps : steps.slice(0, -1);
  return h(
    "nav",
    { class: "path", "aria-label": t("path") },
    h(
      "ol",
      null,
      h("li", null, h("a", { href: href("buckets") }, t("nav.buckets"))),
      shown.map(({ name, to }) => h("li", { key: to }, h("a", { href: to }, h(Name, null, name)))),
    ),
  );
}
