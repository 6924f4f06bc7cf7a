// A list of access keys with its actions, for a user's page and for "My access keys".

import { formatTime } from "../format.js";
import { iam } from "../iam.js";
import { Button } from "../parts/button.js";
import { Dialog, openDialog } from "../parts/dialog.js";
import { explain } from "../parts/failure.js";
import { Menu } from "../parts/menu.js";
import { say } from "../parts/toast.js";
import { h } from "../preact.js";
import { useSession } from "../state/session.js";
import { t } from "../texts.js";
import { actor } from "./membership.js";
import { NewKey } from "./new_key.js";

/** @typedef {import("../iam.js").Key} Key */
/** @typedef {{UserName?: string}} Owner without a name, IAM uses the caller */

/** @param {{owner: Owner, name: string, keys: Key[], none: string, reload: () => Promise<void>}} props */
export function AccessKeys({ owner, name, keys, none, reload }) {
  const create = async () => {
    const { AccessKey: newKey } = await iam("CreateAccessKey", owner);
    openDialog((close) => h(NewKey, { newKey, name, close }));
    await reload();
  };
  return h(
    "div",
    { class: "access-keys" },
    keys.length
      ? h(
          "ul",
          { class: "lines" },
          keys.map((row) => h(KeyRow, { owner, row, act: actor(reload), key: row.AccessKeyId })),
        )
      : h("p", null, none),
    h(
      Button,
      { icon: "plus", onClick: () => void create().catch((error) => say(explain(error), { isError: true })) },
      t("key.create"),
    ),
  );
}

/** @param {{owner: Owner, row: Key, act: import("./rights.js").Act}} props */
function KeyRow({ owner, row: { AccessKeyId, Status, CreateDate, Expiration }, act }) {
  const isActive = Status === "Active";
  const isSessionKey = useSession()?.user?.access_key === AccessKeyId;
  const key = { ...owner, AccessKeyId };
  const activate = () => act(() => iam("UpdateAccessKey", { ...key, Status: "Active" }), t("key.enabled"));
  const deactivate = () => act(() => iam("UpdateAccessKey", { ...key, Status: "Inactive" }), t("key.disabled"));
  const remove = () => act(() => iam("DeleteAccessKey", key), t("key.deleted"));
  /** @type {(title: string, action: string, run: () => Promise<void>) => void} */
  const confirm = (title, action, run) =>
    openDialog((close) =>
      h(
        Dialog,
        { title, action, isDanger: true, close, run },
        h("p", null, t("key.delete.about", { name: AccessKeyId })),
        isSessionKey && h("p", { class: "note warn" }, t("key.session.about")),
      ),
    );
  return h(
    "li",
    null,
    h(
      "div",
      null,
      h("code", null, AccessKeyId),
      h("span", { class: `state ${isActive ? "good" : ""}` }, t(isActive ? "key.on" : "key.off")),
      isSessionKey && h("span", { class: "state" }, t("key.session")),
      h("span", { class: "quiet" }, t("key.made", { time: formatTime(new Date(CreateDate)) })),
      Expiration && h("span", { class: "quiet" }, t("key.expires", { time: formatTime(new Date(Expiration)) })),
    ),
    h(Menu, {
      label: t("actions-for", { name: AccessKeyId }),
      actions: [
        isActive && {
          text: `${t("key.disable")}…`,
          icon: "pause",
          run: () => confirm(t("key.disable.title"), t("key.disable"), deactivate),
        },
        !isActive && { text: t("key.enable"), icon: "play", run: () => void activate() },
        { text: `${t("delete")}…`, icon: "trash", isDanger: true, run: () => confirm(t("key.delete"), t("delete"), remove) },
      ],
    }),
  );
}
