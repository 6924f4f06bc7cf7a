// The Targets page: the webhooks, brokers and S3 endpoints that notification and replication rules can use.

import { addTarget, listTargets, removeTarget, testTarget } from "../../data_services.js";
import { quoted } from "../../format.js";
import { Button } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { confirm, Item, ItemList, Properties, reportFailure } from "../../parts/settings.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { may } from "../../state/session.js";
import { t } from "../../texts.js";

const REFRESH_MS = 10_000;
const KEYS = ["access_key", "secret_key"];
const MANAGE = "objstore:ManageTargets";

export const NoTargets = () =>
  h("p", { class: "quiet" }, t("targets.needed"), " ", may(MANAGE) && h("a", { href: href("targets") }, t("target.add")));

export function Page() {
  const loaded = useLoaded(listTargets, []);
  const { data, reload } = loaded;
  usePolling(loaded, REFRESH_MS);
  const add = () => data && openDialog((close) => h(TargetForm, { kinds: data.kinds, reload, close }));
  return h(
    "div",
    { class: "page" },
    h(
      Heading,
      { title: t("nav.targets"), name: t("nav.targets"), about: t("targets.about") },
      may(MANAGE) && h(Button, { kind: "main", icon: "plus", disabled: !data, onClick: add }, t("target.add")),
    ),
    showLoaded(loaded, ({ targets }) =>
      targets.length
        ? h(ItemList, { none: "", items: targets.map((target) => h(TargetRow, { target, reload, key: target.name })) })
        : h(Empty, { icon: "link", title: t("targets.none") }),
    ),
  );
}

/** @param {{target: Api.TargetStatus, reload: () => Promise<void>}} props */
function TargetRow({ target, reload }) {
  const { name, kind, url, arn, options, secrets, source, status, error } = target;
  const test = async () => {
    const result = await testTarget(name);
    say(t(result.is_ok ? "target.works" : "target.fails", { name: quoted(name), error: result.error }), {
      isError: !result.is_ok,
    });
    await reload();
  };
  const question = { title: t("target.remove.title", { name: quoted(name) }), about: t("target.remove.about") };
  const remove = () => confirm({ ...question, action: t("remove"), run: () => removeTarget(name).then(reload) });
  const rows = [
    [t("delivery.error"), error],
    [t("target.kind"), kind],
    [t("target.url"), url],
    ["ARN", arn],
    ...Object.entries(options),
    ...secrets.map((secret) => [secret, t("target.secret")]),
    [t("target.source"), source === "environment" ? t("target.environment") : ""],
  ];
  return h(
    Item,
    {
      name,
      state: status === "unknown" ? undefined : { text: t(`target.${status}`), kind: status === "online" ? "good" : "bad" },
      actions: [
        // A target whose definition is unreadable has no ARN, and can only be removed.
        may(MANAGE) && Boolean(arn) && { text: t("target.test"), icon: "play", run: () => reportFailure(test()) },
        Boolean(arn) && { text: t("copy.of", { name: "ARN" }), icon: "copy", run: () => void copy(arn) },
        may(MANAGE) && source === "api" && { text: `${t("remove")}…`, icon: "trash", isDanger: true, run: remove },
      ],
    },
    h(Properties, { rows }),
  );
}

/** @param {{kinds: Api.TargetKindInfo[], reload: () => Promise<void>, close: () => void}} props */
function TargetForm({ kinds, reload, close }) {
  const [name, setName] = useState("");
  const [kind, setKind] = useState(kinds[0]);
  const [url, setUrl] = useState("");
  const [values, setValues] = useState(/** @type {Record<string, string>} */ ({}));
  const choose = (/** @type {string} */ chosen) => {
    setKind(kinds.find((one) => one.kind === chosen) ?? kind);
    setValues({});
  };
  const control = (/** @type {Api.TargetKindInfo["options"][number]} */ option) => {
    const set = (/** @type {string} */ value) => setValues((old) => ({ ...old, [option.name]: value }));
    const shared = { key: option.name, label: option.name, hint: option.meaning };
    const value = values[option.name];
    if (option.choices.length) {
      return h(Choice, {
        ...shared,
        value: value ?? option.default,
        options: option.choices.map((one) => /** @type {[string, string]} */ ([one, one])),
        onChange: set,
      });
    }
    // A single-line field would drop the line breaks of a pasted certificate.
    const shape = /\bPEM\b/.test(option.meaning)
      ? { rows: 3, isCode: true }
      : option.is_secret
        ? { type: "password", autocomplete: "new-password" }
        : {};
    return h(Field, { ...shared, ...shape, value: value ?? "", placeholder: option.default, onInput: set });
  };
  const usesKeys = (values.credentials ?? "keys") === "keys";
  const required = kind.options.filter(({ name, is_required }) => is_required || (usesKeys && KEYS.includes(name)));
  const optional = kind.options.filter((option) => !required.includes(option));
  const isReady = Boolean(name && url) && required.every((option) => values[option.name]);
  const options = Object.fromEntries(Object.entries(values).filter(([, value]) => value));
  const run = () => addTarget({ name: name.trim(), kind: kind.kind, url: url.trim(), options }).then(() => void reload());
  return h(
    Dialog,
    { title: t("target.add"), action: t("add"), close, isReady, run },
    h(Field, { label: t("name"), value: name, onInput: setName, autofocus: true }),
    h(Choice, {
      label: t("target.kind"),
      value: kind.kind,
      options: kinds.map((one) => /** @type {[string, string]} */ ([one.kind, one.kind])),
      onChange: choose,
    }),
    h(Field, { label: t("target.url"), value: url, onInput: setUrl, placeholder: kind.example_url }),
    required.map(control),
    h("details", null, h("summary", null, t("target.options")), h("div", { class: "option-fields" }, optional.map(control))),
  );
}
