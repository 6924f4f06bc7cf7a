// One group: who is in it, and what its rights give to all of them.

import { visible } from "../../format.js";
import { iam, listAll } from "../../iam.js";
import { Button } from "../../parts/button.js";
import { openDialog } from "../../parts/dialog.js";
import { Name } from "../../parts/name.js";
import { h } from "../../preact.js";
import { href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { may } from "../../state/session.js";
import { t } from "../../texts.js";
import { DisabledNote } from "./group_list.js";
import { holderPage } from "./details_layout.js";
import { useMay } from "../common/iam_permission_checks.js";
import { actor, ChooseName } from "./group_membership.js";
import { RightsSection } from "../policies/attached_policies.js";

/** @typedef {import("../../iam.js").User} User */

/**
 * @param {string} name
 * @param {AbortSignal} signal
 */
async function load(name, signal) {
  const [members, { Group }] = await Promise.all([
    /** @type {Promise<User[]>} */ (listAll("GetGroup", "Users", { GroupName: name }, signal)),
    iam("GetGroup", { GroupName: name, MaxItems: 1 }, signal),
  ]);
  return { members: members.map(({ UserName }) => UserName), isDisabled: Boolean(Group.Disabled) };
}

/** @param {{place: import("../../router.js").Place}} props */
export function Page({ place: { bucket: name } }) {
  const loaded = useLoaded((signal) => load(name, signal), [name]);
  const act = actor(loaded.reload);
  return holderPage({ kind: "Group", name, loaded }, ({ members, isDisabled }) => [
    h(Members, { name, members, act }),
    h(RightsSection, { kind: "Group", name }, isDisabled && h(DisabledNote, null)),
  ]);
}

/** @param {{name: string, members: string[], act: import("../policies/attached_policies.js").Act}} props */
function Members({ name, members, act }) {
  const [mayAdd, mayRemove] = useMay(["AddUserToGroup", "RemoveUserFromGroup"].map((action) => [action, { GroupName: name }]));
  const add = (/** @type {string} */ user) => iam("AddUserToGroup", { GroupName: name, UserName: user });
  const others = async () =>
    /** @type {User[]} */ (await listAll("ListUsers", "Users"))
      .map(({ UserName }) => UserName)
      .filter((user) => !members.includes(user));
  const open = () =>
    openDialog((close) =>
      h(ChooseName, { title: t("group.add-member"), label: t("name"), load: others, add, done: t("group.added"), act, close }),
    );
  return h(
    "section",
    null,
    h("h2", null, t("group.members")),
    h(
      "div",
      null,
      members.length === 0 && h("p", null, t("group.nobody")),
      members.length > 0 &&
        h(
          "ul",
          { class: "lines" },
          members.map((user) =>
            h(
              "li",
              { key: user },
              h("a", { class: "row-link", href: href("person", user) }, h(Name, null, user)),
              h("span", { class: "space" }),
              mayRemove &&
                h(Button, {
                  kind: "quiet",
                  icon: "close",
                  label: t("group.remove", { name: visible(user) }),
                  onClick: () =>
                    void act(() => iam("RemoveUserFromGroup", { GroupName: name, UserName: user }), t("group.removed")),
                }),
            ),
          ),
        ),
      mayAdd && may("iam:ListUsers") && h(Button, { icon: "plus", onClick: open }, t("group.add-member")),
    ),
  );
}
