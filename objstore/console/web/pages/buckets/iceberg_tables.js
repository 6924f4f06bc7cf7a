// The Iceberg tables page: the warehouses, the namespaces of one warehouse, or the schema and snapshots of one table.

import { asked } from "../../admin.js";
import { shellWord } from "../../commands.js";
import { formatFullTime, formatNumber } from "../../format.js";
import { Button } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { Name } from "../../parts/name.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { ItemList, Properties, Section } from "../../parts/settings.js";
import { KeyTable } from "../../parts/table.js";
import { Fragment, h } from "../../preact.js";
import { ask } from "../../request.js";
import { href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { may, useSession } from "../../state/session.js";
import { t } from "../../texts.js";

const SEPARATOR = "\x1f";
const CLIENTS = {
  pyiceberg: "PyIceberg (.pyiceberg.yaml)",
  duckdb: "DuckDB",
  spark: "Spark",
  clickhouse: "ClickHouse",
  trino: "Trino",
};

/** @type {(path: string, signal: AbortSignal) => Promise<any>} */
const read = (path, signal) => ask("GET", `api/v1/warehouses${path}`, undefined, signal);

/** @type {(to: string, name: string) => import("../../preact.js").ComponentChildren} */
const link = (to, name) => h("li", { key: to }, h("a", { href: to }, h(Name, null, name)));

/** @param {{place: import("../../router.js").Place}} props */
export function Page({ place: { bucket, query } }) {
  const { namespace = "", table = "" } = query;
  const name = table ? [...namespace.split(SEPARATOR), table].join(".") : bucket || t("nav.tables");
  const steps = [link(href("tables"), t("nav.tables")), table && link(href("tables", bucket), bucket)];
  return h(
    "div",
    { class: "page tables" },
    bucket && h("nav", { class: "path", "aria-label": t("path") }, h("ol", null, steps)),
    h(Heading, { title: h(Name, null, name), name, about: !bucket && t("tables.about") }),
    table ? h(TableDetails, { bucket, namespace, name: table }) : bucket ? h(Namespaces, { bucket }) : h(Warehouses, null),
  );
}

function Warehouses() {
  const loaded = useLoaded((signal) => /** @type {Promise<{buckets: string[]}>} */ (read("", signal)), []);
  return showLoaded(loaded, ({ buckets }) =>
    buckets.length
      ? h(ItemList, { none: "", items: buckets.map((name) => link(href("tables", name), name)) })
      : h(NoWarehouses, null),
  );
}

function NoWarehouses() {
  const { user, server } = useSession() ?? {};
  const mayAdd = may("s3:CreateBucket") && may("iam:CreateUser");
  return h(
    Empty,
    { icon: "bucket", title: user?.is_root ? t("tables.no-warehouses") : t("tables.no-warehouses.own") },
    h("p", null, mayAdd ? t("tables.start") : t("tables.ask")),
    mayAdd && h("code", null, `objstore-node warehouse add BUCKET --url ${shellWord(server?.s3_url ?? "")}`),
  );
}

/** @param {{bucket: string}} props */
function Namespaces({ bucket }) {
  const path = `/${encodeURIComponent(bucket)}`;
  const loaded = useLoaded((signal) => /** @type {Promise<Api.WarehouseStatus>} */ (read(path, signal)), [path]);
  return showLoaded(loaded, ({ namespaces, clients }) =>
    h(
      "div",
      { class: "settings" },
      !namespaces.length && h("p", null, t("tables.no-namespaces")),
      namespaces.map(({ levels, tables, views = [] }) =>
        h(
          "section",
          { key: levels.join(SEPARATOR) },
          h("h2", null, h(Name, null, levels.join("."))),
          h(
            "div",
            null,
            h(ItemList, {
              none: t("tables.none"),
              items: tables.map((table) => link(href("tables", bucket, "", { namespace: levels.join(SEPARATOR), table }), table)),
            }),
            views.length > 0 && [
              h("h3", null, t("tables.views")),
              h(ItemList, { none: "", items: views.map((view) => h("li", { key: view }, h(Name, null, view))) }),
            ],
          ),
        ),
      ),
      h(
        Section,
        { title: t("tables.connect") },
        h("p", null, t("tables.connect.about")),
        Object.entries(CLIENTS).map(([client, title]) =>
          h(
            Fragment,
            { key: client },
            h("h3", null, title),
            h(
              "div",
              { class: "command" },
              h("code", null, clients[client]),
              h(Button, { kind: "quiet", icon: "copy", label: t("copy"), onClick: () => void copy(clients[client]) }),
            ),
          ),
        ),
      ),
    ),
  );
}

/** @param {{bucket: string, namespace: string, name: string}} props */
function TableDetails({ bucket, namespace, name }) {
  const path = `/${encodeURIComponent(bucket)}/table?${asked({ namespace, name })}`;
  const loaded = useLoaded((signal) => /** @type {Promise<Api.TableDescription>} */ (read(path, signal)), [path]);
  return showLoaded(loaded, (table) => {
    const rows = [
      [t("tables.location"), table.location],
      [t("tables.metadata"), table.metadata_location],
      [t("tables.format"), String(table.format_version)],
      [t("tables.partitioning"), table.partitioning.join(", ")],
      ...Object.entries(table.properties),
    ];
    const columns = table.columns.map((one) => [one.name, one.type + (one.is_required ? " not null" : ""), one.doc]);
    const files = href("browse", bucket, `${table.location.replace(/^\w+:\/\/[^/]+\/|\/+$/g, "")}/`);
    return h(
      "div",
      { class: "settings" },
      h(Section, { title: t("tables.details") }, h(Properties, { rows }), h("a", { href: files }, t("tables.files"))),
      h(
        Section,
        { title: t("tables.schema") },
        h(KeyTable, {
          caption: t("tables.schema"),
          first: t("tables.column"),
          columns: [t("tables.type"), t("tables.comment")],
          rows: columns,
        }),
      ),
      h(Section, { title: t("tables.snapshots") }, h(Snapshots, table)),
    );
  });
}

/** @param {Api.TableDescription} table */
function Snapshots({ snapshots, snapshots_count: count }) {
  if (!count) return h("p", null, t("tables.no-snapshots"));
  const rows = snapshots.map(({ id, timestamp_ms: at, operation, refs, summary }) => [
    refs.length ? `${id} (${refs.join(", ")})` : id,
    Number.isNaN(new Date(at).getTime()) ? String(at) : formatFullTime(new Date(at)), // Clients choose the time.
    operation,
    summary["total-records"] ? formatNumber(Number(summary["total-records"])) : "",
  ]);
  const columns = [t("tables.time"), t("tables.operation"), t("tables.rows")];
  return [
    h(KeyTable, { caption: t("tables.snapshots"), first: "ID", columns, rows }),
    count > snapshots.length && h("p", { class: "quiet" }, t("tables.newest", { shown: snapshots.length, count })),
  ];
}
