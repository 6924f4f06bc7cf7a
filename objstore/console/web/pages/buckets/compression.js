// The Compression page: the store's default, and each bucket's setting, savings and job.

import { call } from "../../data_services.js";
import { formatBytes, formatNumber, visible } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Switch } from "../../parts/field.js";
import { Heading, showLoaded } from "../../parts/page.js";
import { confirm, Item, ItemList, Properties, reportFailure } from "../../parts/settings.js";
import { h, useState } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { may, useSession } from "../../state/session.js";
import { t } from "../../texts.js";

/** @typedef {{is_enabled: boolean, allows_encrypted: boolean, is_inherited?: boolean, bucket?: string}} Setting */

const REFRESH_MS = 1000;
const MANAGE = "objstore:ManageCompression";

/** @type {(signal: AbortSignal, after?: string) => Promise<Api.StoreCompression>} */
async function readStore(signal, after = "") {
  const page = await call("GET", "compression", { query: { after }, signal });
  return page.next ? { ...page, buckets: [...page.buckets, ...(await readStore(signal, page.next)).buckets] } : page;
}

/** The surveys take turns, so that the page has only one step running on the server. */
let lastStep = Promise.resolve();

/** @type {(query: Record<string, string>, signal: AbortSignal) => Promise<Api.CompressionSavings>} */
function surveyStep(query, signal) {
  const step = lastStep.then(() => call("GET", "compression/savings", { query, signal }));
  lastStep = step.catch(() => undefined);
  return step;
}

const modeText = (/** @type {Setting} */ { is_enabled: isOn, allows_encrypted: isAll }) =>
  isOn ? t(isAll ? "compression.all" : "compression.on") : t("compression.off");
const share = (/** @type {number} */ part, /** @type {number} */ whole) =>
  `${formatBytes(part)} (${Math.min(100, Math.round((100 * part) / Math.max(1, whole)))}%)`;
const edit = (/** @type {Setting} */ old, /** @type {() => Promise<void>} */ reload) =>
  openDialog((close) => h(SettingForm, { old, close, reload }));

export function Page() {
  const loaded = useLoaded(readStore, []);
  const none = useSession()?.user?.is_root ? t("compression.none") : t("compression.none.own");
  const draw = (/** @type {Api.StoreCompression} */ store) => {
    const mode = modeText(store);
    const items = store.buckets.map((bucket) => h(Bucket, { key: bucket + mode, bucket, isSupported: store.is_supported }));
    const change = h(Button, { icon: "settings", onClick: () => edit(store, loaded.reload) }, t("compression.default.edit"));
    return h(
      "section",
      { class: "load" },
      !store.is_supported && h("p", { class: "note warn" }, t("compression.upgrade")),
      h("p", null, t(store.is_fixed ? "compression.default.fixed" : "compression.default", { mode })),
      h(ItemList, { items, none }, may(MANAGE) && store.is_supported && !store.is_fixed && change),
    );
  };
  const name = t("nav.compression");
  return h("div", { class: "page" }, h(Heading, { title: name, name, about: t("compression.about") }), showLoaded(loaded, draw));
}

/** @param {{bucket: string, isSupported: boolean}} props */
function Bucket({ bucket, isSupported }) {
  const query = { bucket };
  /** @type {import("../../state/loading.js").Loaded<Api.BucketCompression>} */
  const loaded = useLoaded((signal) => call("GET", "compression/bucket", { query, signal }), []);
  const [predicts, setPredicts] = useState(false);
  const { data, reload } = loaded;
  const isRunning = Boolean(data?.job?.is_running);
  usePolling(loaded, REFRESH_MS, isRunning);
  const title = t("compression.start");
  const run = () => call("POST", "compression/job", { body: query }).then(reload);
  const start = () => confirm({ title, about: t("compression.start.about"), action: title, isDanger: false, run });
  const cancel = () => reportFailure(call("DELETE", "compression/job", { query }).then(reload));
  return h(
    Item,
    {
      name: bucket,
      state: data && { text: modeText(data), kind: data.is_enabled ? "good" : undefined },
      actions: data && [
        !predicts && { text: t("compression.predict"), icon: "search", run: () => setPredicts(true) },
        may(MANAGE) && isSupported && { text: t("compression.edit"), icon: "settings", run: () => edit(data, reload) },
        may(MANAGE) && isSupported && data.is_enabled && !isRunning && { text: title, icon: "play", run: start },
        may(MANAGE) && isRunning && { text: t("compression.cancel"), icon: "close", run: cancel },
      ],
    },
    showLoaded(loaded, (found) => [h(Savings, { found, predicts }), h(Properties, { rows: jobRows(found) })]),
  );
}

/** @param {{found: Api.BucketCompression, predicts: boolean}} props */
function Savings({ found, predicts }) {
  const [examined, setExamined] = useState(0);
  const survey = async (/** @type {AbortSignal} */ signal) => {
    for (let token = ""; ; ) {
      const sums = await surveyStep({ bucket: found.bucket, predicts: String(predicts), token }, signal);
      token = sums.next;
      setExamined(token ? sums.size_bytes : 0);
      if (!token) return sums;
    }
  };
  const loaded = useLoaded(survey, [predicts, found.allows_encrypted, found.job?.is_running || found.job?.saved_bytes]);
  if (loaded.isLoading) return h("p", { class: "quiet" }, t("compression.examined", { size: share(examined, found.size_bytes) }));
  return showLoaded(loaded, ({ size_bytes: size, saved_bytes: saved, predicted_bytes: predicted, is_exact: isExact }) => {
    const rows = [
      [t("compression.original"), formatBytes(size)],
      [t("compression.saved"), (isExact ? "" : "≈ ") + share(saved, size)],
      [t("compression.predicted"), predicted === null ? "" : `≈ ${share(predicted, size)}`],
    ];
    return h(Properties, { rows });
  });
}

/** @param {Api.BucketCompression} found */
function jobRows({ job, size_bytes: size }) {
  if (!job) return [];
  const state = job.is_running ? t("compression.examined", { size: share(job.examined_bytes, size) }) : t("compression.ended");
  return [
    [t("compression.job"), [state, job.obstacle].filter(Boolean).join(": ")],
    [t("compression.skipped"), job.skipped ? formatNumber(job.skipped) : ""],
    [t("compression.shared"), job.shared ? formatNumber(job.shared) : ""],
    [t("compression.failed"), job.failed ? `${formatNumber(job.failed)} (${job.last_failure})` : ""],
  ];
}

/** @param {{old: Setting, close: () => void, reload: () => Promise<void>}} props */
function SettingForm({ old, close, reload }) {
  const { bucket } = old;
  const [mode, setMode] = useState(old.is_inherited ? "inherit" : old.is_enabled ? "on" : "off");
  const [isAll, setIsAll] = useState(old.allows_encrypted);
  const body = { bucket, mode, allows_encrypted: isAll && mode === "on" };
  const run = () => call("PUT", bucket ? "compression/bucket" : "compression", { body }).then(reload);
  /** @type {[string, string][]} */
  const options = [["on", t("compression.on")], ["off", t("compression.off")], ["inherit", t("compression.inherit")]];
  const title = bucket ? t("compression.of", { name: visible(bucket) }) : t("compression.default.edit");
  const hint = t("compression.encrypted.about");
  return h(
    Dialog,
    { title, action: t("save"), close, run },
    h(Choice, { label: t("compression.new"), value: mode, options: options.slice(0, bucket ? 3 : 2), onChange: setMode }),
    mode === "on" && h(Switch, { label: t("compression.encrypted"), checked: isAll, onChange: setIsAll, hint }),
  );
}
