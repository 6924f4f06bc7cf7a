// The page of somebody who has rights, a user or a group: the way back, the name, and the end of it.

import { quoted } from "../../format.js";
import { deleteHolder, mayDeleteHolder } from "../../iam.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Name } from "../../parts/name.js";
import { Heading, showCurrent } from "../../parts/page.js";
import { say } from "../../parts/toast.js";
import { h } from "../../preact.js";
import { go, href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { useSession } from "../../state/session.js";
import { t } from "../../texts.js";
import { useMay } from "../common/iam_permission_checks.js";

const KINDS = /** @type {const} */ ({
  User: { text: "user.delete", about: "user.delete.about" },
  Group: { text: "group.delete", about: "group.delete.about" },
});

/**
 * @template T
 * @param {{kind: import("../policies/attached_policies.js").Kind, name: string,
 *   loaded: import("../../state/loading.js").Loaded<T>}} holder
 * @param {(data: T) => import("../../preact.js").ComponentChildren} draw
 */
export function holderPage({ kind, name, loaded }, draw) {
  const { text, about } = KINDS[kind];
  const [mayTry] = useMay([[`Delete${kind}`, { [`${kind}Name`]: name }]]);
  const { data: mayDelete } = useLoaded(async () => mayTry && mayDeleteHolder(kind, name), [kind, name, mayTry]);
  const { user } = useSession() ?? {};
  // Deleting one's own keys would end the session halfway through.
  const isSelf = kind === "User" && !user?.is_account && user?.name.toLowerCase() === name.toLowerCase();
  const isOffered = mayDelete && !isSelf && loaded.data !== undefined;
  const run = async () => {
    await deleteHolder(kind, name);
    say(t("user.deleted", { name: quoted(name) }));
    go(href("people"));
  };
  const remove = () =>
    openDialog((close) =>
      h(
        Dialog,
        { title: t("user.delete.title", { name: quoted(name) }), action: t("delete"), isDanger: true, close, run },
        h("p", null, t(about)),
      ),
    );
  return h(
    "div",
    { class: "page" },
    h(
      "nav",
      { class: "path", "aria-label": t("path") },
      h("ol", null, h("li", null, h("a", { href: href("people") }, t("nav.people")))),
    ),
    h(Heading, { title: h(Name, null, name), name }, isOffered && h(Button, { icon: "trash", onClick: remove }, t(text))),
    h("div", { class: "settings" }, showCurrent(loaded, draw)),
  );
}
