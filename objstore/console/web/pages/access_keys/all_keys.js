// The access keys of all owners, for administrators.

import { quoted } from "../../format.js";
import { listKeys } from "../../iam.js";
import { LinkButton } from "../../parts/button.js";
import { Empty, Heading, showCurrent } from "../../parts/page.js";
import { Search } from "../../parts/search.js";
import { h, useState } from "../../preact.js";
import { go, href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { KeyTable } from "./key_table.js";

export const AllKeysLink = () => h(LinkButton, { icon: "key", href: href("people", "", "", { view: "keys" }) }, t("keys.all"));

/** @param {{find: string}} props */
export function AllKeys({ find }) {
  const [after, setAfter] = useState("");
  const loaded = useLoaded((signal) => listKeys({ is_all: true, find, after }, signal), [find, after]);
  const onInput = (/** @type {string} */ next) => {
    setAfter("");
    go(href("people", "", "", { view: "keys", find: next }), { replace: true });
  };
  return h(
    "div",
    { class: "page" },
    h(
      "nav",
      { class: "path", "aria-label": t("path") },
      h("ol", null, h("li", null, h("a", { href: href("people") }, t("nav.people")))),
    ),
    h(Heading, { title: t("keys.all"), name: t("keys.all"), about: t("keys.all.about") }),
    h("div", { class: "toolbar" }, h(Search, { value: find, label: t("keys.find"), onInput })),
    h(
      "div",
      { class: "access-keys" },
      showCurrent(loaded, (page) => [
        page.total > 0 && h(KeyTable, { page, after, setAfter, hasOwners: true, reload: loaded.reload }),
        page.total === 0 && find && h(Empty, { icon: "search", title: t("nothing-contains", { name: quoted(find) }) }),
        page.is_partial && h("p", { class: "quiet" }, t("keys.partial")),
      ]),
    ),
  );
}
