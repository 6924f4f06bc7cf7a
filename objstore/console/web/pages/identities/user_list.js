// The list of IAM users with their policies, groups and access keys.

import { formatTime, quoted } from "../../format.js";
import { listAll, listKeys } from "../../iam.js";
import { Button } from "../../parts/button.js";
import { openDialog } from "../../parts/dialog.js";
import { Icon } from "../../parts/icon.js";
import { Name } from "../../parts/name.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { Search } from "../../parts/search.js";
import { h, useState } from "../../preact.js";
import { go, href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { may } from "../../state/session.js";
import { language, t } from "../../texts.js";
import { AllKeys, AllKeysLink } from "../access_keys/all_keys.js";
import { Groups } from "./group_list.js";
import { CreateUser } from "./new_user.js";

/** @typedef {import("../../iam.js").User} User */

const PAGE_ROWS = 25;

/** @param {{place: import("../../router.js").Place}} props */
export function Page({ place }) {
  const { find = "", view } = place.query;
  return h(view === "keys" ? AllKeys : Users, { find });
}

/** @param {{find: string}} props */
function Users({ find }) {
  const loaded = useLoaded((signal) => /** @type {Promise<User[]>} */ (listAll("ListUsers", "Users", {}, signal)), []);
  const create = () => openDialog((close) => h(CreateUser, { close, changed: loaded.reload }));
  const button = may("iam:CreateUser") && h(Button, { kind: "main", icon: "plus", onClick: create }, t("user.create"));
  return h(
    "div",
    { class: "page" },
    h(Heading, { title: t("nav.people"), name: t("nav.people") }, h(AllKeysLink, null), button),
    showLoaded(loaded, (users) => {
      if (!users.length) return h(Empty, { icon: "user", title: t("user.none") }, h("p", null, t("user.none.about")), button);
      const shown = users.filter(({ UserName }) => UserName.toLowerCase().includes(find.toLowerCase()));
      const onInput = (/** @type {string} */ next) => go(href("people", "", "", { find: next }), { replace: true });
      return [
        h("div", { class: "toolbar" }, h(Search, { value: find, label: t("user.find"), onInput })),
        shown.length
          ? h(Table, { users: shown })
          : h(Empty, { icon: "search", title: t("nothing-contains", { name: quoted(find) }) }),
      ];
    }),
    may("iam:ListGroups") && h(Groups, null),
  );
}

/**
 * Each row costs four requests, so rows are shown in pages.
 *
 * @param {{users: User[]}} props
 */
function Table({ users }) {
  const [limit, setLimit] = useState(PAGE_ROWS);
  const columns = /** @type {const} */ (["name", "nav.policies", "groups", "keys", "created"]);
  return [
    h(
      "table",
      { class: "rows users" },
      h("caption", { class: "unseen" }, t("nav.people")),
      h(
        "thead",
        null,
        h(
          "tr",
          null,
          columns.map((text) => h("th", { scope: "col", key: text }, t(text))),
        ),
      ),
      h(
        "tbody",
        null,
        users.slice(0, limit).map((user) => h(Row, { ...user, key: user.UserName })),
      ),
    ),
    users.length > limit && h("div", { class: "more" }, h(Button, { onClick: () => setLimit(limit + PAGE_ROWS) }, t("more"))),
  ];
}

/**
 * Return the texts of a user's policy, group and key columns. Each fails separately, because each needs its own permission.
 *
 * @param {string} UserName
 * @param {AbortSignal} signal
 */
function readColumns(UserName, signal) {
  /** @type {(action: string, member: string) => Promise<any[]>} */
  const list = (action, member) => listAll(action, member, { UserName }, signal);
  const policies = Promise.all([list("ListAttachedUserPolicies", "AttachedPolicies"), list("ListUserPolicies", "PolicyNames")]);
  const columns = [
    policies.then(([attached, inline]) => [...attached.map((policy) => policy.PolicyName), ...inline]),
    list("ListGroupsForUser", "Groups").then((groups) => groups.map((group) => group.GroupName)),
    listKeys({ user: UserName, limit: 1 }, signal).then(({ active, total }) => {
      const inactive = total - active;
      return [active && t("keys.active", { count: active }), inactive && t("keys.inactive", { count: inactive })].filter(Boolean);
    }),
  ];
  const texts = columns.map((column) => column.then((names) => names.join(", ") || t("none")));
  return Promise.all(texts.map((text) => text.catch(() => t("unavailable"))));
}

/** @param {User} props */
function Row({ UserName: name, CreateDate: created }) {
  const { data = [], isLoading } = useLoaded((signal) => readColumns(name, signal), [name, language.get()]);
  const columns = /** @type {const} */ (["nav.policies", "groups", "keys"]);
  return h(
    "tr",
    { "aria-busy": isLoading },
    h(
      "th",
      { scope: "row" },
      h("a", { class: "row-link", href: href("person", name) }, h(Icon, { name: "user" }), h(Name, null, name)),
    ),
    columns.map((label, at) => h("td", { "data-label": t(label), key: label }, data[at])),
    h("td", { class: "time", "data-label": t("created") }, formatTime(new Date(created))),
  );
}
