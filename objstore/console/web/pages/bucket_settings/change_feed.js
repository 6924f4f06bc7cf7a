// The change feed of a bucket: a live view, its retention, and the backlog of the change log's consumers.

import { readChanges, readFeed, writeFeed } from "../../data_services.js";
import { formatBytes, formatDuration, formatFullTime, formatNumber } from "../../format.js";
import { Button } from "../../parts/button.js";
import { explain } from "../../parts/failure.js";
import { Field } from "../../parts/field.js";
import { Item, ItemList, Properties } from "../../parts/settings.js";
import { KeyTable } from "../../parts/table.js";
import { h, useEffect, useRef, useState } from "../../preact.js";
import { isDenial } from "../../request.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { t, textOr, timeFormat } from "../../texts.js";
import { showSetting, showStatus } from "./missing_permissions.js";
import { Period } from "../common/period_setting.js";

const ROWS_MAX = 200;
const WAIT_S = 20;
const PAUSE_MS = 250;
const RETRY_MS = 3000;
const REFRESH_MS = 3000;

/**
 * Follow the feed while `isOn`. It resumes from its last token after a pause or an outage.
 *
 * @param {string} bucket
 * @param {string} prefix
 * @param {boolean} isOn
 */
function useChanges(bucket, prefix, isOn) {
  const [state, setState] = useState({ changes: /** @type {Api.FeedChange[]} */ ([]), isLive: false, hasGap: false, error: "" });
  const token = useRef("");
  useEffect(() => {
    if (!isOn) return undefined;
    const control = new AbortController();
    const poll = async (/** @type {number} */ wait) => {
      try {
        const page = await readChanges(bucket, { token: token.current, prefix, wait }, control.signal);
        token.current = page.token;
        const newest = page.changes.toReversed();
        setState((old) => ({
          changes: [...newest, ...old.changes].slice(0, ROWS_MAX),
          isLive: true,
          hasGap: old.hasGap || page.gap,
          error: "",
        }));
        setTimeout(poll, PAUSE_MS, WAIT_S);
      } catch (error) {
        if (control.signal.aborted) return;
        setState((old) => ({ ...old, isLive: false, error: explain(error) }));
        if (!isDenial(error)) setTimeout(poll, RETRY_MS, 0);
      }
    };
    void poll(0);
    return () => control.abort();
  }, [bucket, prefix, isOn]);
  return state;
}

/** @param {{bucket: string, prefix: string}} props */
export function LiveChanges({ bucket, prefix: proposed }) {
  const [entered, setTyped] = useState(/** @type {string | undefined} */ (undefined));
  const typed = entered ?? proposed;
  const [prefix, setPrefix] = useState("");
  const [isOn, setOn] = useState(false);
  const { changes, isLive, hasGap, error } = useChanges(bucket, prefix, isOn);
  const isWatching = isOn && typed === prefix;
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    setPrefix(typed);
    setOn(!isWatching);
  };
  const rows = changes.map(({ key, cause, time, size, etag }) => [
    key,
    textOr(`cause.${cause}`, cause),
    etag ? formatBytes(size) : "",
    timeFormat({ timeStyle: "medium" }).format(new Date(time)),
  ]);
  return [
    h(
      "form",
      { class: "inline-form", onSubmit: submit },
      h(Field, { label: t("prefix"), value: typed, onInput: setTyped }),
      h(Button, { type: "submit", icon: isWatching ? "pause" : "play" }, t(isWatching ? "pause" : "feed.watch")),
    ),
    h("p", { class: "quiet", role: "status" }, isOn && isLive ? t("feed.watching", { count: ROWS_MAX }) : t("feed.about")),
    error && h("p", { class: "note bad", role: "alert" }, error),
    hasGap && h("p", { class: "note warn", role: "alert" }, t("feed.gap")),
    rows.length > 0 && h(KeyTable, { caption: t("feed.live"), columns: [t("feed.change"), t("size"), t("feed.time")], rows }),
  ];
}

/** @param {import("./missing_permissions.js").SectionProps} props */
export function FeedRetention({ bucket, can }) {
  const loaded = useLoaded((signal) => readFeed(bucket, signal), [bucket]);
  return showSetting(loaded, ({ enabled, expires, retention_seconds: seconds, size_bytes: bytes }) =>
    h(Period, {
      kind: "feed-retention",
      can,
      seconds: enabled && !expires ? (seconds ?? 0) : 0,
      rows: [
        [t("feed.expires"), enabled && expires ? formatFullTime(new Date(expires)) : ""],
        [t("feed.size"), bytes ? formatBytes(bytes) : ""],
      ],
      save: (next) => writeFeed(bucket, next).then(loaded.reload),
    }),
  );
}

/**
 * Show the backlog and the last error of each notification target.
 *
 * @param {{bucket: string}} props
 */
export function Deliveries({ bucket }) {
  const loaded = useLoaded((signal) => readFeed(bucket, signal), [bucket]);
  usePolling(loaded, REFRESH_MS);
  return showStatus(loaded, ({ consumers }) => {
    const items = consumers
      .filter(({ name }) => name.startsWith("notify:"))
      .map(({ name, ...backlog }) => h(Backlog, { ...backlog, name: name.slice("notify:".length), key: name }));
    return h(ItemList, { items, none: t("delivery.none") });
  });
}

/** @param {Api.LogConsumer & Parameters<typeof Item>[0] & {failed?: number, isBusy?: boolean}} props */
export function Backlog({ name, backlog, lag_seconds: lag, lost, error, failed, isBusy, actions, children }) {
  const state = error || failed ? "failing" : backlog || isBusy ? "pending" : "current";
  const kind = /** @type {const} */ ({ failing: "bad", pending: undefined, current: "good" })[state];
  const rows = [
    [t("delivery.backlog"), formatNumber(backlog)],
    [t("delivery.lag"), backlog ? formatDuration(lag) : ""],
    [t("delivery.lost"), lost ? formatNumber(lost) : ""],
    [t("pitr.count.failed"), failed ? formatNumber(failed) : ""],
    [t("delivery.error"), error],
  ];
  return h(Item, { name, actions, state: { text: t(`delivery.${state}`), kind } }, h(Properties, { rows }), children);
}
