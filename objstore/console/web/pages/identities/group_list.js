// Groups: users who share rights. The list stands below that of the users.

import { formatTime } from "../../format.js";
import { iam, listAll } from "../../iam.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Field } from "../../parts/field.js";
import { Icon } from "../../parts/icon.js";
import { Name } from "../../parts/name.js";
import { showLoaded } from "../../parts/page.js";
import { h, useState } from "../../preact.js";
import { go, href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { may, useSession } from "../../state/session.js";
import { t } from "../../texts.js";

/** @typedef {{GroupName: string, CreateDate: string, Disabled?: boolean}} Group */

const NAME = /^[\w+=,.@-]{1,128}$/;

/** @param {AbortSignal} signal */
export const listGroups = (signal) => /** @type {Promise<Group[]>} */ (listAll("ListGroups", "Groups", {}, signal));

export const Disabled = () => h("span", { class: "state warn" }, t("group.disabled"));

/** The effect of a disabled group depends on the setting `minio_dialect`. */
export const DisabledNote = () =>
  h("p", { class: "note warn" }, t(useSession()?.server.has_minio_dialect ? "group.disabled.denies" : "group.disabled.about"));

export function Groups() {
  const loaded = useLoaded(listGroups, []);
  const create = () => openDialog((close) => h(CreateGroup, { close }));
  return h(
    "section",
    { class: "groups" },
    h("h2", null, t("groups")),
    showLoaded(loaded, (groups) => [
      groups.length === 0 && h("p", { class: "quiet" }, t("group.none")),
      groups.length > 0 &&
        h(
          "ul",
          { class: "lines" },
          groups.map(({ GroupName: name, CreateDate: created, Disabled: isDisabled }) =>
            h(
              "li",
              { key: name },
              h("a", { class: "row-link", href: href("group", name) }, h(Icon, { name: "users" }), h(Name, null, name)),
              isDisabled && h(Disabled, null),
              h("span", { class: "space" }),
              h("span", { class: "quiet" }, formatTime(new Date(created))),
            ),
          ),
        ),
      may("iam:CreateGroup") && h(Button, { icon: "plus", onClick: create }, t("group.create")),
    ]),
  );
}

/** @param {{close: () => void}} props */
function CreateGroup({ close }) {
  const [name, setName] = useState("");
  const run = async () => {
    await iam("CreateGroup", { GroupName: name });
    go(href("group", name));
  };
  return h(
    Dialog,
    { title: t("group.create"), action: t("create"), close, run, isReady: NAME.test(name) },
    h("p", { class: "quiet" }, t("group.about")),
    h(Field, { label: t("name"), value: name, onInput: setName, autofocus: true }),
  );
}
