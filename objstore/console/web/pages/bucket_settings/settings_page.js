// The settings of a bucket, each with a sentence that says what holds now.

import { listBuckets } from "../../admin.js";
import { readCors, readQuota, serverDefaults, writeQuota, writeVersioning } from "../../bucket_settings.js";
import { copyCommand, versioningCommand } from "../../commands.js";
import { readConfiguration } from "../../configurations.js";
import { formatBytes } from "../../format.js";
import { readLock } from "../../object_lock.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { explain } from "../../parts/failure.js";
import { Field } from "../../parts/field.js";
import { Name } from "../../parts/name.js";
import { Heading } from "../../parts/page.js";
import { Section } from "../../parts/settings.js";
import { say } from "../../parts/toast.js";
import { useAllowed } from "../../permissions.js";
import { h, useState } from "../../preact.js";
import { go, href } from "../../router.js";
import { readVersioning } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { useSession } from "../../state/session.js";
import { t, textOr } from "../../texts.js";
import { ifAllowed, showSetting } from "./missing_permissions.js";
import { Access } from "./access.js";
import { openBucketDeletion } from "../buckets/bucket_deletion.js";
import { BucketEncryption } from "./encryption.js";
import { BucketLock } from "./object_lock.js";
import { Restores, RestoreWindow } from "../recovery/bucket_restore.js";
import { Deliveries, FeedRetention, LiveChanges } from "./change_feed.js";
import { CorsEditor } from "./cors.js";
import { Deletions } from "../recovery/deleted_keys.js";
import { Lifecycle } from "./lifecycle.js";
import { Notifications } from "./notifications.js";
import { removeObjects } from "../objects/object_deletion.js";
import { OpenUploads } from "./incomplete_uploads.js";
import { Path } from "../common/breadcrumbs.js";
import { isFinal, Kept, useRecovery } from "../recovery/recoverability.js";
import { Replication, ReplicationStatus } from "../replication/replication_rules.js";
import { Inventory, Logging } from "./logging_and_inventory.js";
import { SnapshotSchedules } from "../recovery/snapshot_schedules.js";
import { Snapshots } from "../recovery/snapshots.js";
import { Website } from "./website.js";

const GIB = 2 ** 30;
const BUCKET_ACTIONS = [
  ...["s3:ListBucket", "s3:ListBucketVersions", "s3:DeleteBucket", "s3:PutBucketPolicy", "s3:PutBucketVersioning"],
  ...["s3:PutBucketObjectLockConfiguration", "s3:PutLifecycleConfiguration", "s3:PutEncryptionConfiguration"],
  ...["s3:PutBucketCORS", "s3:PutBucketNotification", "s3:PutReplicationConfiguration", "s3:PutBucketWebsite"],
  ...["s3:DeleteBucketWebsite", "s3:PutBucketLogging", "s3:PutInventoryConfiguration", "s3:CreateBucketSnapshot"],
  ...["s3:DeleteBucketSnapshot", "s3:PutBucketPublicAccessBlock", "objstore:ManageChangeFeed"],
];
const OBJECT_ACTIONS = ["s3:GetObjectVersion", "s3:PutObject", "s3:DeleteObjectVersion", "s3:AbortMultipartUpload"];

/** @typedef {import("./missing_permissions.js").SectionProps} SectionProps */
/** @typedef {(props: SectionProps & {prefix: string}) => import("../../preact.js").ComponentChildren} Content */

/** @type {Record<string, [import("../../texts.js").TextKey, Content][]>} The sections of each tab but the first. */
const TABS = {
  events: [
    ["notification", Notifications],
    ["delivery", Deliveries],
  ],
  changes: [
    ["feed.live", LiveChanges],
    ["feed-retention", FeedRetention],
  ],
  replication: [
    ["replication", Replication],
    ["replication.status", ReplicationStatus],
  ],
  snapshots: [
    ["schedule.title", SnapshotSchedules],
    ["tab.snapshots", Snapshots],
  ],
  restore: [
    ["window", RestoreWindow],
    ["deletions", Deletions],
    ["pitr", Restores],
  ],
  website: [["website", Website]],
  reports: [
    ["logging", Logging],
    ["inventory", Inventory],
  ],
};

/** @param {{place: import("../../router.js").Place}} props */
export function Page({ place: { bucket, query } }) {
  const tab = Object.hasOwn(TABS, query.tab) ? query.tab : "";
  const prefix = useFirstPrefix(bucket, query.prefix);
  const onBucket = useAllowed(bucket, {}, BUCKET_ACTIONS);
  const onObjects = useAllowed(bucket, { prefix }, OBJECT_ACTIONS);
  /** @type {import("../../permissions.js").Can} */
  const can = (...actions) => actions.every((action) => (OBJECT_ACTIONS.includes(action) ? onObjects : onBucket)(action));
  const link = (/** @type {string} */ name) =>
    h(
      "a",
      { class: "tab", href: href("settings", bucket, "", { tab: name }), "aria-current": name === tab ? "page" : undefined },
      textOr(`tab.${name || "general"}`, name),
    );
  return h(
    "div",
    { class: "page" },
    h(Path, { bucket, folder: "", isComplete: true }),
    h(Heading, { title: t("settings"), name: `${t("settings")}: ${bucket}` }),
    h("nav", { class: "tabs bucket-tabs", "aria-label": t("settings") }, ["", ...Object.keys(TABS)].map(link)),
    h(
      "div",
      { class: "settings", key: `${bucket}/${tab}` },
      tab
        ? TABS[tab].map(([title, content]) => h(Section, { title: t(title) }, h(content, { bucket, can, prefix })))
        : h(General, { bucket, can, prefix }),
    ),
  );
}

/**
 * @param {string} bucket
 * @param {AbortSignal} signal
 */
const readRow = async (bucket, signal) =>
  (await listBuckets({ prefix: bucket, limit: 1 }, signal)).buckets.find(({ name }) => name === bucket);

/**
 * Return the prefix that the address names. Without one, a user who cannot list the whole bucket starts at a listable prefix.
 *
 * @param {string} bucket
 * @param {string | undefined} named
 */
function useFirstPrefix(bucket, named) {
  const row = useLoaded((signal) => readRow(bucket, signal), [bucket]).data;
  return named || (row?.prefixes?.[0] ?? "");
}

/** @param {SectionProps & {prefix: string}} props */
function General({ bucket, can, prefix }) {
  const { user } = useSession() ?? {};
  return [
    h(Section, { title: t("access") }, h(Access, { bucket, can })),
    h(VersionsAndLock, { bucket, can, prefix }),
    h(Section, { title: t("lifecycle") }, h(Lifecycle, { bucket, can })),
    h(Section, { title: t("encryption") }, h(BucketEncryption, { bucket, can })),
    h(QuotaSection, { bucket, mayChange: user?.is_root ?? false }),
    h(Cors, { bucket, can }),
    h(Contents, { bucket, can }),
  ];
}

/**
 * Do something, say what holds now, and read it back.
 *
 * @param {() => Promise<unknown>} action
 * @param {string} done
 * @param {() => Promise<void>} reload
 * @param {string} [command] that does the same
 */
async function change(action, done, reload, command) {
  try {
    await action();
    say(done, { action: command ? copyCommand(command) : undefined });
  } catch (error) {
    say(explain(error), { isError: true });
  }
  await reload();
}

/**
 * Object Lock requires versioning, so each of the two sections needs the other's state.
 *
 * @param {SectionProps & {prefix: string}} props
 */
function VersionsAndLock({ bucket, can, prefix }) {
  const versioning = useLoaded((signal) => readVersioning(bucket, signal), [bucket]);
  const loaded = useLoaded((signal) => readLock(bucket, signal), [bucket]);
  return [
    h(Versions, { bucket, can, prefix, loaded: versioning, hasLock: Boolean(loaded.data) }),
    h(
      Section,
      { title: t("lock") },
      showSetting(loaded, (lock) => h(BucketLock, { bucket, can, lock, versioning: versioning.data, reload: loaded.reload })),
    ),
  ];
}

/**
 * @param {SectionProps & {loaded: import("../../state/loading.js").Loaded<"Off" | "Enabled" | "Suspended">,
 *   prefix: string, hasLock: boolean}} props
 */
function Versions({ bucket, can, prefix, loaded, hasLock }) {
  const recovery = useRecovery(bucket, prefix);
  const mayChange = can("s3:PutBucketVersioning");
  const readReplication = async (/** @type {AbortSignal} */ signal) =>
    mayChange && loaded.data === "Enabled" && (await readConfiguration(bucket, "replication", signal)).children.length > 0;
  const isReplicated = useLoaded(readReplication, [bucket, mayChange, loaded.data]).data;
  return h(
    Section,
    { title: t("versioning") },
    showSetting(loaded, (status) => {
      const isOn = status === "Enabled";
      const next = isOn ? "Suspended" : "Enabled";
      const set = () => writeVersioning(bucket, next);
      const onClick = () =>
        void change(set, t(isOn ? "versions.stopped" : "versions.started"), loaded.reload, versioningCommand(bucket, next));
      return [
        h("p", null, t(status === "Off" && !isFinal(recovery) ? "versioning.Off.kept" : `versioning.${status}.about`)),
        (!isOn || Boolean(recovery?.seconds)) && h(Kept, { recovery }),
        hasLock || isReplicated
          ? h("p", { class: "quiet" }, t(hasLock ? "versioning.locked" : "versioning.replicated"))
          : ifAllowed(can, ["s3:PutBucketVersioning"], h(Button, { onClick }, t(isOn ? "versions.stop" : "versions.start"))),
      ];
    }),
  );
}

/** @param {{bucket: string, mayChange: boolean}} props */
function QuotaSection({ bucket, mayChange }) {
  const loaded = useLoaded((signal) => readQuota(bucket, signal), [bucket]);
  return h(
    Section,
    { title: t("quota") },
    showSetting(loaded, (quota) => {
      const { bytes, objects } = quota;
      const limits = [bytes !== null && formatBytes(bytes), objects !== null && t("objects.count", { count: objects })].filter(
        Boolean,
      );
      const edit = () => openDialog((close) => h(QuotaForm, { bucket, quota, close, reload: loaded.reload }));
      return [
        h("p", null, limits.length ? t("quota.some", { limits: limits.join(", ") }) : t("quota.none")),
        mayChange ? h(Button, { onClick: edit }, t("quota.change")) : h("p", { class: "quiet" }, t("quota.root")),
      ];
    }),
  );
}

/**
 * @param {{bucket: string, quota: import("../../bucket_settings.js").Quota, close: () => void,
 *   reload: () => Promise<void>}} props
 */
function QuotaForm({ bucket, quota, close, reload }) {
  const loadedSize = quota.bytes === null ? "" : String(quota.bytes / GIB);
  const loadedCount = quota.objects === null ? "" : String(quota.objects);
  const [size, setSize] = useState(loadedSize);
  const [count, setCount] = useState(loadedCount);
  const isUnchanged = size === loadedSize && count === loadedCount;
  const isNumber = (/** @type {string} */ text) => text === "" || Number(text) >= 0;
  const run = async () => {
    await writeQuota(bucket, {
      bytes: size === loadedSize ? quota.bytes : size ? Math.round(Number(size) * GIB) : null,
      objects: count ? Math.round(Number(count)) : null,
    });
    await reload();
  };
  return h(
    Dialog,
    { title: t("quota"), action: t("save"), close, run, isUnchanged, isReady: isNumber(size) && isNumber(count) },
    h("p", { class: "quiet" }, t("quota.about")),
    h(Field, { label: t("quota.gb"), value: size, onInput: setSize, type: "number", autofocus: true }),
    h(Field, { label: t("quota.objects"), value: count, onInput: setCount, type: "number" }),
  );
}

/** @param {SectionProps} props */
function Cors({ bucket, can }) {
  const loaded = useLoaded((signal) => readCors(bucket, signal), [bucket]);
  const edit = (/** @type {import("../../bucket_settings.js").CorsRule[]} */ rules) =>
    openDialog((close) => h(CorsEditor, { bucket, rules, close, reload: loaded.reload }));
  return h(
    Section,
    { title: t("cors") },
    showSetting(loaded, (rules) => [
      h("p", null, rules.length ? t("cors.some") : defaultCorsText()),
      rules.length > 0 &&
        h(
          "ul",
          { class: "plain" },
          rules.map(({ origins, methods }, at) =>
            h("li", { key: at }, h(Name, null, origins.join(", ")), `: ${methods.join(", ")}`),
          ),
        ),
      ifAllowed(can, ["s3:PutBucketCORS"], h(Button, { onClick: () => edit(rules) }, t("cors.change"))),
    ]),
  );
}

/** The server's default origins apply to a bucket without rules. */
function defaultCorsText() {
  const { default_cors_origins: origins } = serverDefaults();
  if (!origins) return t("cors.unknown");
  if (origins.includes("*")) return t("cors.default-all");
  return origins.length ? t("cors.default", { names: origins.join(", ") }) : t("cors.none");
}

/** @param {SectionProps} props */
function Contents({ bucket, can }) {
  const loaded = useLoaded((signal) => readRow(bucket, signal), [bucket]);
  const row = loaded.data;
  return [
    h(
      Section,
      { title: t("uploads"), key: "uploads" },
      h(OpenUploads, { bucket, can, bytes: row?.upload_bytes ?? null, changed: loaded.reload }),
    ),
    row && h(Section, { title: t("delete"), key: "delete" }, h(Deletion, { row, can, changed: loaded.reload })),
  ];
}

/** @param {{row: Api.Bucket, can: SectionProps["can"], changed: () => Promise<void>}} props */
function Deletion({ row, can, changed }) {
  const [objects, versions] = [row.objects ?? 0, row.versions ?? 0];
  const isEmpty = objects + versions === 0;
  const toEmpty = isEmpty ? [] : ["s3:ListBucketVersions", "s3:DeleteObjectVersion"];
  const clear = () => removeObjects(row.name, { keys: [], folders: [""] }, changed, { withVersions: true });
  const remove = () => openBucketDeletion(row, (isDeleted) => (isDeleted ? go(href("buckets")) : changed()));
  return [
    h(
      "p",
      null,
      t(row.objects === null ? "bucket.holds.unknown" : "bucket.holds", { count: objects, size: formatBytes(row.bytes ?? 0) }),
      versions > objects && ` ${t("bucket.holds-old", { count: versions - objects })}`,
      row.snapshot_bytes ? ` ${t("snapshot.usage", { size: formatBytes(row.snapshot_bytes) })}` : null,
      row.shared_bytes ? ` ${t("quota.shared", { size: formatBytes(row.shared_bytes) })}` : null,
    ),
    h(
      "div",
      { class: "actions" },
      !isEmpty && can(...toEmpty) && h(Button, { onClick: () => void clear() }, t("bucket.clear")),
      ifAllowed(can, ["s3:DeleteBucket", ...toEmpty], h(Button, { icon: "trash", onClick: remove }, t("bucket.delete"))),
    ),
  ];
}
