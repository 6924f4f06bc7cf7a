// The server access logging and inventory sections of the bucket settings.

import { listInventories, writeInventory } from "../../configurations.js";
import { readInventoryStatus, readLogStatus, runInventory } from "../../data_services.js";
import { node, textOf, withChild, withPath } from "../../documents.js";
import { formatFullTime } from "../../format.js";
import { bucketAt, listAt, textAt } from "../../parts/document_form.js";
import { explain } from "../../parts/failure.js";
import { reportFailure } from "../../parts/settings.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { t } from "../../texts.js";
import { showSetting } from "./missing_permissions.js";
import { Configuration, Rules, saved, Toggled } from "./xml_configuration.js";

/** @typedef {import("../../parts/document_form.js").FormField} FormField */

const REFRESH_MS = 3000;
const LOG_PREFIX = ["LoggingEnabled", "TargetPrefix"];
const DESTINATION = ["Destination", "S3BucketDestination"];
const COLUMNS = [
  ...["Size", "LastModifiedDate", "ETag", "StorageClass", "IsMultipartUploaded", "ReplicationStatus", "EncryptionStatus"],
  ...["ChecksumAlgorithm", "ObjectLockMode", "ObjectLockRetainUntilDate", "ObjectLockLegalHoldStatus", "ObjectOwner"],
];
const NEW_INVENTORY = node("InventoryConfiguration", [
  node("Destination", [node("S3BucketDestination", [node("Format", "CSV")])]),
  node("IsEnabled", "true"),
  node("IncludedObjectVersions", "Current"),
  node("OptionalFields", [node("Field", "Size"), node("Field", "LastModifiedDate")]),
  node("Schedule", [node("Frequency", "Daily")]),
]);

/** @param {import("./missing_permissions.js").SectionProps} props */
export function Logging({ bucket, can }) {
  const status = useLoaded((signal) => readLogStatus(bucket, signal), [bucket]);
  usePolling(status, REFRESH_MS);
  const more = [[t("delivery.error"), status.error ? explain(status.error) : (status.data?.error ?? "")]];
  const template = withPath(node("BucketLoggingStatus"), LOG_PREFIX, `${bucket}/`);
  /** @type {FormField[]} */
  const fields = [
    {
      label: t("destination.bucket"),
      hint: t("logging.bucket.hint"),
      required: true,
      ...textAt("LoggingEnabled", "TargetBucket"),
    },
    // S3 requires the element even if it is empty.
    { label: t("destination.prefix"), ...textAt(...LOG_PREFIX), set: (root, value) => withPath(root, LOG_PREFIX, value) },
  ];
  return h(Configuration, {
    bucket,
    kind: "logging",
    draw: (root, save) => h(Toggled, { kind: "logging", root, template, fields, save, more, can }),
  });
}

/** @returns {FormField[]} */
const inventoryFields = () => [
  { label: t("prefix"), hint: t("prefix.about"), ...textAt("Filter", "Prefix") },
  { label: t("destination.bucket"), required: true, ...bucketAt(...DESTINATION, "Bucket") },
  { label: t("destination.prefix"), ...textAt(...DESTINATION, "Prefix") },
  { label: t("inventory.format"), options: ["CSV", "Parquet", "ORC"], ...textAt(...DESTINATION, "Format") },
  {
    label: t("inventory.frequency"),
    options: [
      ["Daily", t("inventory.daily")],
      ["Weekly", t("inventory.weekly")],
    ],
    ...textAt("Schedule", "Frequency"),
  },
  {
    label: t("versions"),
    options: [
      ["Current", t("inventory.current")],
      ["All", t("inventory.all")],
    ],
    ...textAt("IncludedObjectVersions"),
  },
  { label: t("inventory.fields"), type: "several", options: COLUMNS, ...listAt("Field", "OptionalFields") },
];

/** @param {Api.InventoryStatus} status */
const statusRows = ({ state, rows, next_run: next, error, last }) => [
  [
    t("inventory.next"),
    state === "running" ? t("inventory.running", { count: rows }) : next ? formatFullTime(new Date(next)) : "",
  ],
  [t("inventory.last"), last ? t("inventory.result", { count: last.rows, time: formatFullTime(new Date(last.finished)) }) : ""],
  [t("inventory.manifest"), last ? `${last.manifest_bucket}/${last.manifest_key}` : ""],
  [t("delivery.error"), error],
];

/** @param {import("./missing_permissions.js").SectionProps} props */
export function Inventory({ bucket, can }) {
  const loaded = useLoaded((signal) => listInventories(bucket, signal), [bucket]);
  const status = useLoaded((signal) => readInventoryStatus(bucket, signal), [bucket, loaded.data]);
  usePolling(status, REFRESH_MS);
  const more = (/** @type {import("../../documents.js").Node} */ rule) => {
    if (status.error) return [[t("delivery.error"), explain(status.error)]];
    return status.data?.inventories.filter(({ id }) => id === textOf(rule, "Id")).flatMap(statusRows) ?? [];
  };
  const run = (/** @type {string} */ id) => reportFailure(runInventory(bucket, id).then(status.reload));
  return showSetting(loaded, (rules) =>
    h(Rules, {
      kind: "inventory",
      can,
      rules,
      template: NEW_INVENTORY,
      name: { label: t("name"), hint: t("inventory.name.hint"), required: true, ...textAt("Id") },
      isNameFixed: true,
      status: {
        label: t("rule.enabled"),
        type: "switch",
        get: (rule) => (textOf(rule, "IsEnabled") === "true" ? "Enabled" : "Disabled"),
        set: (rule, value) => withChild(rule, "IsEnabled", String(value === "Enabled")),
      },
      fields: inventoryFields,
      more,
      action: (rule) =>
        textOf(rule, "IsEnabled") === "true" && { text: t("inventory.run"), icon: "play", run: () => run(textOf(rule, "Id")) },
      replace: (old, next) => saved(writeInventory(bucket, old, next), loaded.reload),
    }),
  );
}
