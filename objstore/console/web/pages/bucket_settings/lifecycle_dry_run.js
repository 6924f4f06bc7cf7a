// The lifecycle dry run: what a bucket's rules would do now and at a later date. Every rule that takes effect is saved from here.

import { listBuckets } from "../../admin.js";
import { formatBytes, formatNumber, quoted } from "../../format.js";
import { actionsOf, dryRun, isEnabled, timeOf } from "../../lifecycle.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Failure } from "../../parts/failure.js";
import { Field } from "../../parts/field.js";
import { Progress } from "../../parts/progress.js";
import { h, useState } from "../../preact.js";
import { RequestError } from "../../request.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { isFinal, Kept, useRecovery } from "../recovery/recoverability.js";

/** @typedef {import("../../documents.js").Node} Node */
/** @typedef {import("./lifecycle.js").Store} Store */

const DAY_MS = 86_400_000;
const [AHEAD_DAYS_MIN, AHEAD_DAYS_MAX] = [30, 36_500];
const PERMANENT = ["delete_current", "delete_noncurrent"];

/**
 * @param {Store} store
 * @param {Node[]} [rules] unsaved rules, which the dialog offers to save
 * @param {() => void} [saved]
 */
export const openDryRun = (store, rules, saved) => openDialog((close) => h(DryRunDialog, { store, rules, saved, close }));

/** @param {number} days */
const dayAfter = (days) => new Date(Date.now() + days * DAY_MS).toISOString().slice(0, 10);

/**
 * Return a date by which each action has reached the versions that exist today.
 *
 * @param {Node[]} rules
 */
function suggestedDate(rules) {
  const times = rules.filter(isEnabled).flatMap((rule) => actionsOf(rule).flatMap((action) => timeOf(action) ?? []));
  const days = times.map(({ name, text }) => (name === "Date" ? (Date.parse(text) - Date.now()) / DAY_MS : Number(text)) + 1);
  return dayAfter(Math.min(AHEAD_DAYS_MAX, Math.max(AHEAD_DAYS_MIN, ...days.filter(Number.isFinite))));
}

/**
 * Run one dry run to its end. `totals` follows its progress.
 *
 * @param {Store} store
 * @param {Node[] | undefined} rules
 * @param {string | undefined | null} at undefined for now; null runs nothing
 */
function useDryRun({ bucket, configuration }, rules, at) {
  const [totals, setTotals] = useState(/** @type {Api.LifecyclePreview | undefined} */ (undefined));
  const run = async (/** @type {AbortSignal} */ signal) => {
    setTotals(undefined);
    if (at !== null) for await (const next of dryRun(bucket, rules && { ...configuration, rules }, at, signal)) setTotals(next);
  };
  const { error, reload } = useLoaded(run, [at]);
  return { totals, error, reload };
}

/** @param {{store: Store, rules?: Node[], saved?: () => void, close: () => void}} props */
function DryRunDialog({ store, rules, saved, close }) {
  const { bucket } = store;
  const [date, setDate] = useState(() => suggestedDate(rules ?? store.configuration.rules));
  const isFuture = date > dayAfter(0);
  const problem = isFuture ? "" : t("retention.past");
  const now = useDryRun(store, rules, undefined);
  const later = useDryRun(store, rules, isFuture ? date : null);
  const rows = useLoaded((signal) => listBuckets({ prefix: bucket, limit: 1 }, signal), []).data?.buckets;
  const versions = rows?.find(({ name }) => name === bucket)?.versions ?? 0;
  const recovery = useRecovery(bucket);
  const shared = { versions, isPermanent: isFinal(recovery) };
  const deletes = [now, later].some(({ totals }) => totals?.results.some(({ action }) => PERMANENT.includes(action)));
  const isInvalid = now.error instanceof RequestError && now.error.status === 400 && now.error.code !== "EntityTooLarge";
  const isComplete = now.totals?.next === null;
  const run = async () => {
    if (rules) await store.save(rules);
    saved?.();
  };
  return h(
    Dialog,
    {
      title: t("dry-run"),
      action: rules && t(isComplete || isInvalid || !(now.totals || now.error) ? "save" : "dry-run.skip"),
      isDanger: !isComplete || now.totals?.results.some(({ action }) => PERMANENT.includes(action)),
      isReady: Boolean(now.totals || now.error) && !isInvalid,
      isWide: true,
      ...{ close, run },
    },
    h("p", { class: "quiet" }, t("dry-run.about")),
    h(
      "section",
      { class: "dry-run" },
      h("h3", null, t(rules ? "dry-run.on-save" : "dry-run.now")),
      h(Outcome, { ...now, ...shared }),
    ),
    !isInvalid &&
      h(
        "section",
        { class: "dry-run" },
        h("h3", null, t("dry-run.later")),
        h(Field, { label: t("field.Date"), type: "date", value: date, onInput: setDate, problem }),
        isFuture && h(Outcome, { ...later, ...shared }),
      ),
    deletes && h(Kept, { recovery: recovery && { ...recovery, mayRestore: undefined } }),
  );
}

/** @param {ReturnType<typeof useDryRun> & {versions: number, isPermanent: boolean}} props `versions` is the bucket's size */
function Outcome({ totals, error, reload, versions, isPermanent }) {
  if (error) return h(Failure, { error, retry: () => void reload() });
  const { results = [], scanned = 0, includes_uploads: hasUploads = true } = totals ?? {};
  const isComplete = totals?.next === null;
  return [
    !isComplete && [
      h(Progress, { label: t("dry-run"), done: scanned, all: Math.max(versions, scanned + 1) }),
      h("p", { class: "quiet", "aria-busy": true }, t("dry-run.progress", { count: scanned })),
    ],
    results.length > 0 && h("ul", { class: "lines rules" }, results.map((effect) => h(EffectRow, { ...effect, isPermanent }))),
    isComplete && !results.length && h("p", { class: "note" }, t("dry-run.nothing")),
    !hasUploads && h("p", { class: "quiet" }, t("dry-run.no-uploads")),
  ];
}

/** @param {Api.LifecycleResult & {isPermanent: boolean}} props */
function EffectRow({ rule_id: rule, action, storage_class: storageClass, count, bytes, samples, isPermanent }) {
  const isKept = !isPermanent && (action === "delete_current" || action === "delete_noncurrent");
  const effect = t(isKept ? `effect.${action}.kept` : `effect.${action}`, { count, name: storageClass });
  const names = [...new Set(samples.map(({ key }) => key))].map(quoted).join(", ");
  return h(
    "li",
    null,
    h(
      "div",
      null,
      h("strong", { class: PERMANENT.includes(action) ? "bad" : "" }, effect),
      bytes > 0 && h("span", { title: formatNumber(bytes) }, formatBytes(bytes)),
      h("p", { class: "quiet" }, t("effect.examples", { rule: quoted(rule), names })),
    ),
  );
}
