// One user: keys, rights, and what they amount to.

import { formatTime } from "../format.js";
import { iam, listAll } from "../iam.js";
import { Button } from "../parts/button.js";
import { Dialog, openDialog } from "../parts/dialog.js";
import { explain } from "../parts/failure.js";
import { Menu } from "../parts/menu.js";
import { say } from "../parts/toast.js";
import { h } from "../preact.js";
import { useLoaded } from "../state/loading.js";
import { t } from "../texts.js";
import { AccessTest } from "./access_test.js";
import { holderPage } from "./holder.js";
import { actor, GroupsOf } from "./membership.js";
import { NewKey } from "./new_key.js";
import { readRights, RightsSection } from "./rights.js";

/** @typedef {import("../iam.js").Key & {used?: string}} Key */
/** @typedef {import("./rights.js").Act} Act */

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
async function load(name, signal) {
  const user = { UserName: name };
  const [{ User }, keys, groups, rights] = await Promise.all([
    iam("GetUser", user, signal),
    /** @type {Promise<Key[]>} */ (listAll("ListAccessKeys", "AccessKeyMetadata", user, signal)),
    /** @type {Promise<import("./groups.js").Group[]>} */ (listAll("ListGroupsForUser", "Groups", user, signal)),
    readRights("User", name, signal),
  ]);
  const used = await Promise.all(
    keys.map(({ AccessKeyId }) => iam("GetAccessKeyLastUsed", { AccessKeyId }, signal).catch(() => ({}))),
  );
  return {
    arn: /** @type {string} */ (User.Arn),
    keys: keys.map((key, at) => ({ ...key, used: used[at].AccessKeyLastUsed?.LastUsedDate })),
    groups: groups.map(({ GroupName }) => GroupName),
    rights,
  };
}

/** @param {{place: import("../router.js").Place}} props */
export function Page({ place: { bucket: name, query } }) {
  const loaded = useLoaded((signal) => load(name, signal), [name]);
  const act = actor(loaded.reload);
  return holderPage({ kind: "User", name, loaded }, ({ arn, keys, groups, rights }) => [
    h(Keys, { name, keys, act, reload: loaded.reload }),
    h(RightsSection, { kind: "User", name, rights, act, reload: loaded.reload }),
    h(GroupsOf, { user: name, groups, act }),
    h("section", null, h("h2", null, t("test")), h(AccessTest, { user: arn, action: query.action, resource: query.resource })),
  ]);
}

/** @param {{name: string, keys: Key[], act: Act, reload: () => Promise<void>}} props */
function Keys({ name, keys, act, reload }) {
  const create = async () => {
    const { AccessKey: newKey } = await iam("CreateAccessKey", { UserName: name });
    openDialog((close) => h(NewKey, { newKey, name, close }));
    await reload();
  };
  return h(
    "section",
    null,
    h("h2", null, t("keys")),
    h(
      "div",
      null,
      keys.length === 0 && h("p", null, t("key.none")),
      keys.length > 0 &&
        h(
          "ul",
          { class: "lines" },
          keys.map((key) => h(KeyRow, { name, row: key, act, key: key.AccessKeyId })),
        ),
      h(
        Button,
        { icon: "plus", onClick: () => void create().catch((error) => say(explain(error), { isError: true })) },
        t("key.create"),
      ),
    ),
  );
}

/** @param {{name: string, row: Key, act: Act}} props */
function KeyRow({ name, row: { AccessKeyId, Status, CreateDate, used }, act }) {
  const isOn = Status === "Active";
  const key = { UserName: name, AccessKeyId };
  const toggle = () => iam("UpdateAccessKey", { ...key, Status: isOn ? "Inactive" : "Active" });
  const remove = () =>
    openDialog((close) =>
      h(
        Dialog,
        {
          title: t("key.delete"),
          action: t("delete"),
          isDanger: true,
          close,
          run: () => act(() => iam("DeleteAccessKey", key), t("key.deleted")),
        },
        h("p", null, t("key.delete.about", { name: AccessKeyId })),
      ),
    );
  return h(
    "li",
    null,
    h("code", null, AccessKeyId),
    h("span", { class: `state ${isOn ? "good" : ""}` }, t(isOn ? "key.on" : "key.off")),
    h(
      "span",
      { class: "quiet" },
      used ? t("key.used", { time: formatTime(new Date(used)) }) : t("key.made", { time: formatTime(new Date(CreateDate)) }),
    ),
    h("span", { class: "space" }),
    h(Menu, {
      label: t("actions-for", { name: AccessKeyId }),
      actions: [
        {
          text: t(isOn ? "key.disable" : "key.enable"),
          icon: isOn ? "pause" : "play",
          run: () => void act(toggle, t(isOn ? "key.disabled" : "key.enabled")),
        },
        { text: `${t("delete")}…`, icon: "trash", isDanger: true, run: remove },
      ],
    }),
  );
}
