// The Master keys page: the keys of SSE-S3 and SSE-KMS, where they are kept, and their rotation.

import { formatNumber, formatTime, quoted, visible } from "../../format.js";
import { createMasterKey, protectMasterKeys, readMasterKeys, rotateMasterKey, startRewrap } from "../../master_keys.js";
import { Button } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { explain } from "../../parts/failure.js";
import { Field } from "../../parts/field.js";
import { Health } from "../../parts/health.js";
import { Menu } from "../../parts/menu.js";
import { Name } from "../../parts/name.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { useRepeated } from "../../state/polling.js";
import { may } from "../../state/session.js";
import { t } from "../../texts.js";

/** @typedef {{reload: () => Promise<void>}} Reloads */

const REFRESH_MS = 5000;
const NAME = /^[A-Za-z0-9]([\w.-]{0,126}[A-Za-z0-9])?$/;
const COLUMNS = /** @type {const} */ (["name", "master-key.provider", "master-key.version", "created"]);
const ROTATE = "objstore:RotateMasterKey";

/** @param {Api.VaultStatus | null} [vault] */
const withVault = (vault) => (vault?.error ? { disabled: true, why: t("vault.needed") } : {});

export function Page() {
  const loaded = useLoaded(readMasterKeys, []);
  const { reload } = loaded;
  useRepeated(reload, REFRESH_MS);
  const create = () => openDialog((close) => h(CreateKey, { reload, close }));
  return h(
    "div",
    { class: "page" },
    h(
      Heading,
      { title: t("nav.master-keys"), name: t("nav.master-keys"), about: t("master-keys.about") },
      may("objstore:CreateMasterKey") &&
        h(Button, { kind: "main", icon: "plus", onClick: create, ...withVault(loaded.data?.vault) }, t("master-key.create")),
    ),
    showLoaded(loaded, (state) => [
      h(Storage, { ...state, reload }),
      h(Rewrap, { ...state.rewrap, reload }),
      state.keys.length
        ? h(Table, { keys: state.keys, reload })
        : h(
            Empty,
            { icon: "lock", title: t("master-keys.none") },
            h("p", null, t("master-keys.none.about", { name: quoted(state.default_key) })),
          ),
    ]),
  );
}

/** @param {Api.MasterKeys & Reloads} props */
function Storage({ protection, is_beside_data: isBesideData, needs_protect: needsProtect, vault, error, reload }) {
  const run = () => protectMasterKeys().then(reload);
  const protect = () =>
    openDialog((close) =>
      h(
        Dialog,
        { title: t("protect"), action: t("protect"), isDanger: true, close, run },
        h("p", null, t(protection === "vault" ? "protect.vault" : "protect.key-file")),
      ),
    );
  return [
    error && error !== vault?.error && h(Health, { kind: "bad", title: t("master-keys.unusable"), problems: { error } }),
    isBesideData &&
      h(
        Health,
        { kind: "warn", title: t("beside-data"), problems: {} },
        h("p", null, t("beside-data.about"), !needsProtect && ` ${t("beside-data.remedy")}`),
      ),
    !isBesideData &&
      !error &&
      protection === "key-file" &&
      h(Health, { kind: "good", title: t("master-keys.key-file"), problems: {} }),
    vault &&
      h(Health, {
        kind: vault.error ? "bad" : "good",
        title: t(vault.error ? "vault.down" : "vault.up", { url: vault.address }),
        problems: vault.error ? { vault: vault.error } : {},
      }),
    needsProtect &&
      h(
        "div",
        { class: "note past" },
        h("p", null, t("protect.needed")),
        may(ROTATE) && h(Button, { onClick: protect, ...withVault(vault) }, `${t("protect")}…`),
      ),
  ];
}

/** @param {Api.MasterKeys["rewrap"] & Reloads} props */
function Rewrap({ is_running: isRunning, rewrapped: count, failed, error, ended, reload }) {
  if (!isRunning && !ended && !error) return null;
  const again = () => void startRewrap().then(reload, (failure) => say(explain(failure), { isError: true }));
  return h(
    "section",
    { class: "move" },
    h("h2", null, t("job.rewrap")),
    h(
      "p",
      { role: "status" },
      isRunning || !ended ? t("rewrap.running", { count }) : t("rewrap.ended", { count, time: formatTime(new Date(ended)) }),
    ),
    failed > 0 && h("p", { class: "bad" }, t("rewrap.failed", { count: failed })),
    error && h("p", { class: "bad" }, h(Name, null, error)),
    !isRunning && failed > 0 && may(ROTATE) && h("div", { class: "actions" }, h(Button, { onClick: again }, t("retry"))),
  );
}

/** @param {{keys: Api.MasterKeys["keys"]} & Reloads} props */
const Table = ({ keys, reload }) =>
  h(
    "table",
    { class: "rows master-keys" },
    h("caption", { class: "unseen" }, t("nav.master-keys")),
    h(
      "thead",
      null,
      h(
        "tr",
        null,
        COLUMNS.map((name) => h("th", { scope: "col" }, t(name))),
        h("th", { scope: "col", class: "tools" }, h("span", { class: "unseen" }, t("actions"))),
      ),
    ),
    h(
      "tbody",
      null,
      keys.map((key) => h(Row, { ...key, reload, key: key.name })),
    ),
  );

/** @param {Api.MasterKey & Reloads} props */
function Row({ name, arn, provider, version, created, is_default: isDefault, error, reload }) {
  const run = async () => {
    await rotateMasterKey(name);
    say(t("rotate.done", { name: quoted(name) }));
    await reload();
  };
  const title = t("rotate.title", { name: quoted(name) });
  const rotate = () =>
    openDialog((close) => h(Dialog, { title, action: t("rotate"), close, run }, h("p", null, t("rotate.about"))));
  return h(
    "tr",
    null,
    h(
      "th",
      { scope: "row" },
      h(Name, null, name),
      isDefault && h("span", { class: "state" }, t("default")),
      error && h("p", { class: "bad" }, h(Name, null, error)),
    ),
    h("td", null, t(`provider.${provider}`)),
    h("td", { "data-label": t("master-key.version") }, version === null ? t("unavailable") : formatNumber(version)),
    h("td", { "data-label": t("created") }, formatTime(new Date(created))),
    h(
      "td",
      { class: "tools" },
      h(Menu, {
        label: t("actions-for", { name: visible(name) }),
        actions: [
          { text: t("copy.of", { name: "ARN" }), icon: "copy", run: () => void copy(arn) },
          may(ROTATE) && !error && { text: `${t("rotate")}…`, icon: "retry", run: rotate },
        ],
      }),
    ),
  );
}

/** @param {{close: () => void} & Reloads} props */
function CreateKey({ reload, close }) {
  const [name, setName] = useState("");
  const run = () => createMasterKey(name).then(reload);
  const rule = t("master-key.name-rule");
  const problem = name && !NAME.test(name) ? rule : "";
  return h(
    Dialog,
    { title: t("master-key.create"), action: t("create"), isReady: NAME.test(name), close, run },
    h("p", { class: "quiet" }, t("master-key.create.about")),
    h(Field, { label: t("name"), value: name, onInput: setName, autofocus: true, hint: rule, problem }),
  );
}
