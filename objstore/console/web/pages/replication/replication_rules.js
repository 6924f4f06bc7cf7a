// The replication rules of a bucket, and the backlog and failures of each destination.

import { listBucketTargets, readReplication, resync } from "../../data_services.js";
import { childOf, childrenOf, node, textOf, withPath } from "../../documents.js";
import { formatNumber, quoted } from "../../format.js";
import { filterOf, withFilter } from "../../lifecycle.js";
import { textAt } from "../../parts/document_form.js";
import { confirm, ItemList } from "../../parts/settings.js";
import { KeyTable } from "../../parts/table.js";
import { h } from "../../preact.js";
import { versioningOf } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { t } from "../../texts.js";
import { showStatus } from "../bucket_settings/missing_permissions.js";
import { Backlog } from "../bucket_settings/change_feed.js";
import { Configuration, Rules, TO_CHANGE, withRule } from "../bucket_settings/xml_configuration.js";
import { NoTargets } from "./targets.js";

/** @typedef {import("../../documents.js").Node} Node */
/** @typedef {import("../../parts/document_form.js").FormField} FormField */

const REFRESH_MS = 3000;
const ARN = "arn:aws:s3:::";
const DESTINATION = ["Destination", "Bucket"];

/**
 * @param {Node} rule
 * @param {string} role the default target, which the configuration's `Role` names; `TARGET/BUCKET` in a rule overrides it
 */
function destinationOf(rule, role) {
  const parts = textOf(rule, ...DESTINATION)
    .replace(/^arn:.*:/, "")
    .split("/");
  return parts.length > 1 ? parts : [role, ...parts];
}

/** @type {(rule: Node, role: string, targets: string[]) => FormField[]} */
function fieldsOf(rule, role, targets) {
  /** @type {(at: number) => import("../../parts/document_form.js").Binding} */
  const part = (at) => ({
    get: (one) => destinationOf(one, role)[at],
    set: (one, value) => {
      const [target, bucket] = destinationOf(one, role).with(at, value);
      return withPath(one, DESTINATION, ARN + (target === role ? bucket : `${target}/${bucket}`));
    },
  });
  /** @type {(label: import("../../texts.js").TextKey, ...path: string[]) => FormField} */
  const option = (label, ...path) => ({ label: t(label), type: "switch", ...textAt(...path, "Status") });
  /** @type {FormField[]} A rule in the legacy form, without `Filter`, cannot have these. */
  const filtered = [
    {
      label: t("replication.priority"),
      hint: t("replication.priority.hint"),
      type: "number",
      required: true,
      ...textAt("Priority"),
    },
    option("replication.markers", "DeleteMarkerReplication"),
    option("replication.deletes", "DeleteReplication"),
    option("replication.replicas", "SourceSelectionCriteria", "ReplicaModifications"),
  ];
  return [
    { label: t("target"), options: targets, ...part(0) },
    { label: t("destination.bucket"), required: true, ...part(1) },
    {
      label: t("prefix"),
      hint: t("prefix.about"),
      get: (one) => filterOf(one).prefix,
      set: (one, prefix) => withFilter(one, { ...filterOf(one), prefix }),
    },
    ...(childOf(rule, "Filter") ? filtered : []),
    option("replication.existing", "ExistingObjectReplication"),
  ];
}

/** @type {(target: string, rules: Node[]) => Node} */
const newRule = (target, rules) =>
  node("Rule", [
    node("Priority", String(Math.max(0, ...rules.map((rule) => Number(textOf(rule, "Priority")))) + 1)),
    node("Filter"),
    node("Status", "Enabled"),
    ...["DeleteMarkerReplication", "ExistingObjectReplication"].map((name) => node(name, [node("Status", "Enabled")])),
    node("Destination", [node("Bucket", `${ARN}${target}/`)]),
  ]);

/** @param {import("../bucket_settings/missing_permissions.js").SectionProps} props */
export function Replication({ bucket, can }) {
  const loaded = useLoaded((signal) => listBucketTargets(bucket, "replication/targets", signal), [bucket]);
  const targets = loaded.data ?? [];
  const versioning = useLoaded((signal) => versioningOf(bucket, signal), [bucket]).data;
  const needsVersioning = versioning === "Off" || versioning === "Suspended";
  const names = targets.map(({ name }) => name);
  /** @type {Parameters<typeof Configuration>[0]["draw"]} */
  const draw = (root, save) => {
    const rules = childrenOf(root, "Rule");
    const role = textOf(root, "Role").replace(/.*[:/]/, "");
    /** @type {Parameters<typeof Rules>[0]["replace"]} */
    const replace = (old, next) => {
      const children = withRule(root, old, next);
      if (!next) return save(rules.length > 1 ? children : []);
      const arn = targets.find(({ name }) => name === destinationOf(next, role)[0])?.arn;
      return save(childOf(root, "Role") ? children : [node("Role", arn), ...children]);
    };
    return [
      h(Rules, {
        kind: "replication",
        can,
        rules,
        template: names.length && !needsVersioning ? newRule(names[0], rules) : undefined,
        name: { label: t("rule.name"), ...textAt("ID") },
        status: { label: t("rule.enabled"), type: "switch", ...textAt("Status") },
        fields: (rule) => fieldsOf(rule, role, names),
        more: (rule) => [
          [
            t("tags"),
            filterOf(rule)
              .tags.map((tag) => tag.join("="))
              .join(", "),
          ],
        ],
        replace,
      }),
      can(TO_CHANGE.replication) && needsVersioning && h("p", { class: "quiet" }, t("replication.needs-versioning")),
      can(TO_CHANGE.replication) && !names.length && showStatus(loaded, () => h(NoTargets, null)),
    ];
  };
  return h(Configuration, { bucket, kind: "replication", draw });
}

/** @param {import("../bucket_settings/missing_permissions.js").SectionProps} props */
export function ReplicationStatus({ bucket, can }) {
  const loaded = useLoaded((signal) => readReplication(bucket, signal), [bucket]);
  usePolling(loaded, REFRESH_MS);
  const item = (/** @type {Api.DestinationStatus} */ destination) => {
    const { name, is_scanning: isScanning, scanned, failures, lost_deletes: lost } = destination;
    const question = { title: t("resync.title", { name: quoted(name) }), about: t("resync.about"), action: t("resync") };
    const run = () => confirm({ ...question, isDanger: false, run: () => resync(bucket, name).then(loaded.reload) });
    const rows = failures.map(({ key, cause, attempts }) => [key, cause, formatNumber(attempts)]);
    return h(
      Backlog,
      {
        ...destination,
        key: name,
        isBusy: isScanning,
        actions: [can(TO_CHANGE.replication) && { text: `${t("resync")}…`, icon: "retry", run }],
      },
      isScanning && h("p", null, t("dry-run.progress", { count: scanned })),
      lost > 0 && h("p", null, t("replication.lost", { count: lost })),
      destination.catalog_error && h("p", null, `Iceberg: ${destination.catalog_error}`),
      rows.length > 0 && h(KeyTable, { caption: t("pitr.count.failed"), columns: [t("cause"), t("replication.attempts")], rows }),
    );
  };
  return showStatus(loaded, ({ destinations }) => h(ItemList, { items: destinations.map(item), none: t("replication.idle") }));
}
