// The Load page: the busiest tenants and buckets of the whole store, and the rate limits.

import { call } from "../../data_services.js";
import { formatBytes, formatNumber, visible } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { Name } from "../../parts/name.js";
import { Heading, showCurrent, showLoaded } from "../../parts/page.js";
import { Item, ItemList, Properties, reportFailure } from "../../parts/settings.js";
import { h, useState } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { isCluster, may, session } from "../../state/session.js";
import { t, textOr } from "../../texts.js";

const REFRESH_MS = 2000;
const MIB = 1024 * 1024;
const KINDS = ["user", "bucket", "role", "account", "ldap-user", "oidc-user"];
const COLUMNS = /** @type {const} */ (["load.requests", "load.bandwidth", "load.time", "load.wait", "load.rejected"]);

/** @type {(signal: AbortSignal) => Promise<Api.Load>} */
const readLoad = (signal) => call("GET", "load", { signal });
/** @type {(signal: AbortSignal) => Promise<Api.RateLimits>} */
const listLimits = (signal) => call("GET", "rate-limits", { signal });

const kindText = (/** @type {string} */ kind) => textOr(`subject.${kind}`, kind);
const speed = (/** @type {number} */ bytes) => t("speed", { size: formatBytes(Math.round(bytes)) });

const isRoot = () => session.get()?.user?.is_root;
const about = () =>
  [t("load.about"), isCluster() && t("load.about.nodes"), !isRoot() && t("load.about.account")].filter(Boolean).join(" ");

export const Page = () =>
  h(
    "div",
    { class: "page" },
    h(Heading, { title: t("nav.load"), name: t("nav.load"), about: about() }),
    (may("objstore:GetLoad") || !may("objstore:ListRateLimits")) && h(Busiest, null),
    may("objstore:ListRateLimits") && h(Limits, null),
  );

function Busiest() {
  const loaded = useLoaded(readLoad, []);
  usePolling(loaded, REFRESH_MS);
  return showLoaded(loaded, ({ tenants, buckets, silent }) => [
    silent.length > 0 && h("p", { class: "note warn" }, t("load.silent", { nodes: silent.join(", ") })),
    h(Table, { title: t("load.tenants"), rows: tenants }),
    h(Table, { title: t("load.buckets"), rows: buckets }),
  ]);
}

/** @param {{title: string, rows: Api.SubjectLoad[]}} props */
function Table({ title, rows }) {
  const names = [t("name"), t("subject.account")].map((name) => h("th", { scope: "col" }, name));
  const heads = COLUMNS.map((key) => h("th", { scope: "col", class: "number" }, t(key)));
  const table = h(
    "table",
    { class: "rows" },
    h("caption", { class: "unseen" }, title),
    h("thead", null, h("tr", null, names, heads)),
    h("tbody", null, rows.map((row) => h(Row, row))),
  );
  return h("section", { class: "load" }, h("h2", null, title), rows.length ? table : h("p", { class: "quiet" }, t("load.none")));
}

/** @param {Api.SubjectLoad} row */
function Row(row) {
  const kind = row.kind !== "bucket" && h("span", { class: "quiet" }, ` ${kindText(row.kind)}`);
  const cells = [
    formatNumber(row.requests_per_s),
    speed(row.bytes_per_s),
    `${Math.round(row.time_percent)}%`,
    t("load.ms", { time: formatNumber(Math.round(row.wait_ms)) }),
    formatNumber(row.rejected_per_s),
  ];
  return h(
    "tr",
    null,
    h("th", { scope: "row" }, h(Name, null, row.name), kind),
    h("td", { "data-label": t("subject.account") }, h(Name, null, row.account)),
    cells.map((cell, at) => h("td", { class: "number", "data-label": t(COLUMNS[at]) }, cell)),
  );
}

function Limits() {
  const loaded = useLoaded(listLimits, []);
  const mayChange = may("objstore:ManageRateLimits");
  const edit = (/** @type {Api.SubjectLimit | undefined} */ old) =>
    openDialog((close) => h(LimitForm, { old, close, reload: loaded.reload }));
  const item = (/** @type {Api.SubjectLimit} */ limit) => {
    const { kind, name, account, requests_per_s: requests, bytes_per_s: bytes } = limit;
    const remove = () => reportFailure(call("DELETE", "rate-limits", { query: { kind, name, account } }).then(loaded.reload));
    const rows = [
      [t("subject.account"), account],
      [t("load.requests"), requests ? formatNumber(requests) : ""],
      [t("load.bandwidth"), bytes ? speed(bytes) : ""],
    ];
    return h(
      Item,
      {
        name,
        state: { text: kindText(kind) },
        actions: [
          mayChange && { text: t("limit.edit"), icon: "settings", run: () => edit(limit) },
          mayChange && { text: t("remove"), icon: "trash", run: remove },
        ],
      },
      h(Properties, { rows }),
    );
  };
  const add = mayChange && h(Button, { icon: "plus", onClick: () => edit(undefined) }, t("limit.add"));
  return h(
    "section",
    { class: "load" },
    h("h2", null, t("limit.title")),
    showCurrent(loaded, ({ limits }) => h(ItemList, { items: limits.map(item), none: t("limit.none") }, add)),
  );
}

/** @param {{old?: Api.SubjectLimit, close: () => void, reload: () => Promise<void>}} props */
function LimitForm({ old, close, reload }) {
  const oldRequests = String(old?.requests_per_s ?? "");
  const oldSize = old?.bytes_per_s ? String(Number((old.bytes_per_s / MIB).toPrecision(6))) : "";
  const [kind, setKind] = useState(/** @type {string} */ (old?.kind ?? "user"));
  const [name, setName] = useState(old?.name ?? "");
  const [account, setAccount] = useState(old?.account ?? "");
  const [requests, setRequests] = useState(oldRequests);
  const [size, setSize] = useState(oldSize);
  const bytes = Math.round(Number(size) * MIB);
  const badRequests = requests && !/^[1-9]\d*$/.test(requests) ? t("limit.requests.bad") : "";
  const badSize = size && !(bytes >= 1024) ? t("limit.bandwidth.bad") : "";
  const run = async () => {
    const changes = {
      ...(requests !== oldRequests && { requests_per_s: requests ? Number(requests) : null }),
      ...(size !== oldSize && { bytes_per_s: size ? bytes : null }),
    };
    await call("PUT", "rate-limits", { body: { kind, name, account, ...changes } });
    await reload();
  };
  const isUnchanged = requests === oldRequests && size === oldSize;
  const isReady = Boolean(name) && !badRequests && !badSize && (Boolean(old) || !isUnchanged);
  const kinds = KINDS.filter((one) => one !== "ldap-user" || isRoot());
  const options = kinds.map((one) => /** @type {[string, string]} */ ([one, kindText(one)]));
  const title = old ? t("limit.of", { name: visible(name) }) : t("limit.add");
  return h(
    Dialog,
    { title, action: t("save"), close, run, isReady, isUnchanged },
    h("p", { class: "quiet" }, t("limit.about")),
    !old && [
      h(Choice, { label: t("limit.kind"), value: kind, options, onChange: setKind }),
      h(Field, { label: t("name"), value: name, onInput: setName, hint: kind === "oidc-user" ? t("limit.oidc") : "" }),
      isRoot() &&
        ["user", "role", "oidc-user"].includes(kind) &&
        h(Field, { label: t("limit.account"), value: account, onInput: setAccount, placeholder: "root" }),
    ],
    h(Field, { label: t("load.requests"), value: requests, onInput: setRequests, type: "number", problem: badRequests }),
    h(Field, { label: t("limit.bandwidth"), value: size, onInput: setSize, type: "number", problem: badSize }),
  );
}
