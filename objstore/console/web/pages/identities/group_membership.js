// Who is in which group, from either side.

import { visible } from "../../format.js";
import { iam, listAll } from "../../iam.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { explain } from "../../parts/failure.js";
import { Choice } from "../../parts/field.js";
import { Name } from "../../parts/name.js";
import { showCurrent, showLoaded } from "../../parts/page.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { may } from "../../state/session.js";
import { t } from "../../texts.js";
import { Disabled, DisabledNote, listGroups } from "./group_list.js";
import { useMay } from "../common/iam_permission_checks.js";

/** @typedef {import("../policies/attached_policies.js").Act} Act */

/**
 * Return what does something, says what holds now, and reads it back.
 *
 * @param {() => Promise<void>} reload
 * @returns {Act}
 */
export const actor = (reload) => async (action, done) => {
  try {
    await action();
    say(done);
  } catch (error) {
    say(explain(error), { isError: true });
  }
  await reload();
};

/**
 * A dialog with the names that can be added.
 *
 * @param {{title: string, label: string, load: () => Promise<string[]>, add: (name: string) => Promise<unknown>, done: string,
 *   act: Act, close: () => void}} props
 */
export function ChooseName({ title, label, load, add, done, act, close }) {
  const loaded = useLoaded(load, []);
  const [chosen, setChosen] = useState("");
  const name = chosen || (loaded.data?.[0] ?? "");
  return h(
    Dialog,
    { title, action: t("add"), close, run: () => act(() => add(name), done), isReady: Boolean(name) },
    showLoaded(loaded, (names) =>
      names.length
        ? h(Choice, {
            label,
            value: name,
            options: names.map((one) => /** @type {[string, string]} */ ([one, visible(one)])),
            onChange: setChosen,
          })
        : h("p", null, t("nothing-left")),
    ),
  );
}

/** @typedef {import("./group_list.js").Group} Group */

/** @param {{user: string}} props */
export function GroupsOf({ user }) {
  const loaded = useLoaded(
    (signal) => /** @type {Promise<Group[]>} */ (listAll("ListGroupsForUser", "Groups", { UserName: user }, signal)),
    [user],
  );
  const act = actor(loaded.reload);
  return h(
    "section",
    null,
    h("h2", null, t("groups")),
    showCurrent(loaded, (groups) => h(Memberships, { user, groups, act })),
  );
}

/** @param {{user: string, groups: Group[], act: Act}} props */
function Memberships({ user, groups, act }) {
  const named = (/** @type {string} */ GroupName) => ({ GroupName, UserName: user });
  const { data: all = [] } = useLoaded(async (signal) => (may("iam:ListGroups") ? listGroups(signal) : []), []);
  const others = all.map(({ GroupName }) => GroupName).filter((name) => !groups.some(({ GroupName }) => GroupName === name));
  const mayJoin = useMay(others.map((name) => ["AddUserToGroup", named(name)]));
  const mayLeave = useMay(groups.map(({ GroupName }) => ["RemoveUserFromGroup", named(GroupName)]));
  const load = async () => others.filter((_, at) => mayJoin[at]);
  const add = (/** @type {string} */ group) => iam("AddUserToGroup", named(group));
  const open = () =>
    openDialog((close) =>
      h(ChooseName, { title: t("group.join"), label: t("groups"), load, add, done: t("group.added"), act, close }),
    );
  return [
    groups.length === 0 && h("p", null, t("group.in-none")),
    groups.length > 0 &&
      h(
        "ul",
        { class: "lines" },
        groups.map(({ GroupName: group, Disabled: isDisabled }, at) =>
          h(
            "li",
            { key: group },
            h("a", { class: "row-link", href: href("group", group) }, h(Name, null, group)),
            isDisabled && h(Disabled, null),
            h("span", { class: "space" }),
            mayLeave[at] &&
              h(Button, {
                kind: "quiet",
                icon: "close",
                label: t("group.leave", { name: visible(group) }),
                onClick: () => void act(() => iam("RemoveUserFromGroup", named(group)), t("group.removed")),
              }),
          ),
        ),
      ),
    groups.some((group) => group.Disabled) && h(DisabledNote, null),
    mayJoin.includes(true) && h(Button, { icon: "plus", onClick: open }, t("group.join")),
  ];
}
