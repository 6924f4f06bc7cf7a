// The access keys of one owner, or of all, with the actions that the server would allow.

import { formatFullTime, formatTime, visible } from "../../format.js";
import { changeServiceAccount, deleteServiceAccount, iam, listKeys, readKeyOptions } from "../../iam.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Menu } from "../../parts/menu.js";
import { Name } from "../../parts/name.js";
import { showCurrent } from "../../parts/page.js";
import { h, useState } from "../../preact.js";
import { RequestError } from "../../request.js";
import { href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { useSession } from "../../state/session.js";
import { t } from "../../texts.js";
import { CreateKey, EditKey } from "./key_forms.js";
import { actor } from "../identities/group_membership.js";
import { ChangePassword } from "./change_password.js";
import { Sentences } from "../policies/policy_text.js";

/** @typedef {Api.ShownKey} Key */

const TONES = { active: "good", inactive: "", expired: "warn", suspended: "warn" };
const STATES = /** @type {const} */ ({
  active: "key.on",
  inactive: "key.off",
  expired: "key.expired",
  suspended: "key.suspended",
});

/**
 * The keys of one owner, and the buttons that add to them.
 *
 * @param {{user?: string, name: string, none: string, denied?: import("../../preact.js").ComponentChildren}} props without
 *   `user`, the keys are the caller's. `denied` replaces the error if they cannot be listed
 */
export function AccessKeys({ user = "", name, none, denied }) {
  const [after, setAfter] = useState("");
  const keys = useLoaded((signal) => listKeys({ user, after }, signal), [user, name, after]);
  const { data: options, reload: reloadOptions } = useLoaded((signal) => readKeyOptions(user, signal), [user, name]);
  const reload = async () => void (await Promise.all([keys.reload(), reloadOptions()]));
  const isDenied = keys.error instanceof RequestError && keys.error.code === "AccessDenied";
  if (options && !options.has_keys) return h("p", null, t("my-keys.role.about"));
  const mayCreate = options?.may_create_service_account || options?.may_create_iam_key;
  const create = () => options && openDialog((close) => h(CreateKey, { user, name, options, close, reload }));
  const isDeclared = keys.data?.keys.some((key) => key.access_key === name && key.is_declared);
  const changePassword = () => openDialog((close) => h(ChangePassword, { name, isDeclared, close }));
  return h(
    "div",
    { class: "access-keys" },
    (mayCreate || options?.may_change_password) &&
      h(
        "div",
        { class: "key-buttons" },
        mayCreate && h(Button, { icon: "plus", onClick: create }, t("key.create")),
        options?.may_change_password && h(Button, { icon: "lock", onClick: changePassword }, t("password.change")),
      ),
    isDenied && denied
      ? denied
      : showCurrent(keys, (page) => [
          page.total > 0 ? h(KeyTable, { page, after, setAfter, reload }) : !page.is_partial && h("p", null, none),
          page.is_partial && h("p", { class: "quiet" }, t("keys.partial")),
        ]),
  );
}

/**
 * @param {{page: Api.ShownKeys, after: string, setAfter: (after: string) => void, hasOwners?: boolean,
 *   reload: () => Promise<void>}} props
 */
export function KeyTable({ page: { keys, next }, after, setAfter, hasOwners = false, reload }) {
  const columns = [t("access-key"), hasOwners && t("key.owner"), t("key.status"), t("rights"), t("key.expiry")];
  return [
    h(
      "table",
      { class: "rows key-rows" },
      h("caption", { class: "unseen" }, t("keys")),
      h(
        "thead",
        null,
        h(
          "tr",
          null,
          columns.map((text) => text && h("th", { scope: "col", key: text }, text)),
          h("th", { scope: "col", class: "tools" }, h("span", { class: "unseen" }, t("actions"))),
        ),
      ),
      h(
        "tbody",
        null,
        keys.map((row) => h(Row, { row, hasOwners, reload, key: row.access_key })),
      ),
    ),
    (after || next) &&
      h(
        "div",
        { class: "key-buttons" },
        after && h(Button, { onClick: () => setAfter("") }, t("keys.first")),
        next && h(Button, { onClick: () => setAfter(next) }, t("keys.next")),
      ),
    keys.some(({ status }) => status === "suspended") && h("p", { class: "quiet" }, t("key.suspended.about")),
  ];
}

/** @param {{row: Key, hasOwners: boolean, reload: () => Promise<void>}} props */
function Row({ row, hasOwners, reload }) {
  const user = useSession()?.user;
  const isSessionKey = user?.access_key === row.access_key;
  const isOurs = user?.account_id === row.account_id;
  const owner = h(Name, null, row.owner);
  const expires = row.expires ? new Date(row.expires) : undefined;
  const facts = [t(`key-kind.${row.kind}`), row.created && t("key.made", { time: formatTime(new Date(row.created)) })];
  const actions = actionsOn(row, isSessionKey, reload);
  return h(
    "tr",
    null,
    h(
      "th",
      { scope: "row" },
      h("div", null, row.name && [h("strong", null, h(Name, null, row.name)), " "], h("code", null, row.access_key)),
      row.description && h("div", null, h(Name, null, row.description)),
      h("div", { class: "quiet" }, facts.filter(Boolean).join(" · ")),
      isSessionKey && h("span", { class: "state" }, t("key.session")),
      row.is_declared && h("span", { class: "state", title: t("key.declared.about") }, t("key.declared")),
    ),
    hasOwners &&
      h(
        "td",
        { "data-label": t("key.owner") },
        isOurs && row.owner_kind === "user" ? h("a", { href: href("person", row.owner) }, owner) : owner,
        !isOurs && h("div", { class: "quiet" }, t("key.account", { name: row.account_id })),
      ),
    h("td", null, h("span", { class: `state ${TONES[row.status]}` }, t(STATES[row.status]))),
    h("td", { "data-label": t("rights") }, h(Scope, { row })),
    h(
      "td",
      { class: "time", "data-label": t("key.expiry"), title: expires && formatFullTime(expires) },
      expires ? formatTime(expires) : t("key.never"),
    ),
    h("td", { class: "tools" }, actions.some(Boolean) && h(Menu, { label: t("actions-for", { name: row.access_key }), actions })),
  );
}

/** @param {{row: Key}} props */
function Scope({ row: { access_key: title, policy, bucket, is_read_only: isReadOnly, owner_kind: kind } }) {
  if (!policy) return t(kind === "account" ? "key.scope.full" : "key.scope.inherited");
  const show = () =>
    openDialog((close) =>
      h(Dialog, { title, close, isWide: true }, h("p", null, t("key.scope.about")), h(Sentences, { policy: JSON.parse(policy) })),
    );
  const text = bucket ? t(isReadOnly ? "key.scope.read" : "key.scope.write", { name: visible(bucket) }) : t("key.scope.policy");
  return h("button", { type: "button", class: "link key-scope", onClick: show }, text);
}

/**
 * @param {Key} row
 * @param {boolean} isSessionKey
 * @param {() => Promise<void>} reload
 * @returns {(import("../../parts/menu.js").Action | false)[]}
 */
function actionsOn(row, isSessionKey, reload) {
  const { access_key: id } = row;
  const act = actor(reload);
  const isIam = row.kind === "iam";
  const named = { AccessKeyId: id, ...(row.owner_kind === "user" && { UserName: row.owner }) };
  const setActive = (/** @type {boolean} */ isActive) =>
    isIam
      ? iam("UpdateAccessKey", { ...named, Status: isActive ? "Active" : "Inactive" })
      : changeServiceAccount({ access_key: id, status: isActive ? "active" : "inactive" });
  const deactivate = () => act(() => setActive(false), t("key.disabled"));
  const remove = () => act(() => (isIam ? iam("DeleteAccessKey", named) : deleteServiceAccount(id)), t("key.deleted"));
  /** @type {(title: string, action: string, run: () => Promise<void>) => void} */
  const confirm = (title, action, run) =>
    openDialog((close) =>
      h(
        Dialog,
        { title, action, isDanger: true, close, run },
        h("p", null, t(row.status === "active" ? "key.delete.about" : "key.delete.unused", { name: id })),
        isSessionKey && h("p", { class: "note warn" }, t("key.session.about")),
        row.is_last && h("p", { class: "note warn" }, t("key.last.about", { name: visible(row.owner) })),
        row.is_declared && h("p", { class: "note" }, t("key.declared.about")),
      ),
    );
  return [
    !isIam &&
      row.may_update && {
        text: `${t("key.edit")}…`,
        icon: "policy",
        run: () => openDialog((close) => h(EditKey, { row, close, reload })),
      },
    row.may_update &&
      (row.status === "active" || row.status === "suspended") && {
        text: `${t("key.disable")}…`,
        icon: "pause",
        run: () => confirm(t("key.disable.title"), t("key.disable"), deactivate),
      },
    row.may_activate && { text: t("key.enable"), icon: "play", run: () => void act(() => setActive(true), t("key.enabled")) },
    row.may_delete && {
      text: `${t("delete")}…`,
      icon: "trash",
      isDanger: true,
      run: () => confirm(t("key.delete"), t("delete"), remove),
    },
  ];
}
