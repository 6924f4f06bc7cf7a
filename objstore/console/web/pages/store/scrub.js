// The Scrub page: the current and the last pass, the schedule, and the objects that cannot be repaired.

import { formatBytes, formatDuration, formatFullTime, formatNumber, formatTime } from "../../format.js";
import { Button } from "../../parts/button.js";
import { explain } from "../../parts/failure.js";
import { Health } from "../../parts/health.js";
import { Name } from "../../parts/name.js";
import { Heading, showLoaded } from "../../parts/page.js";
import { Progress } from "../../parts/progress.js";
import { say } from "../../parts/toast.js";
import { h, useState } from "../../preact.js";
import { href } from "../../router.js";
import { controlScrub, listUnrecoverable, readScrub } from "../../scrub.js";
import { useLoaded } from "../../state/loading.js";
import { useRepeated } from "../../state/polling.js";
import { may } from "../../state/session.js";
import { said, t } from "../../texts.js";

const REFRESH_MS = 2000;
const CONTROLS = /** @type {const} */ ({ idle: ["start", "play"], running: ["pause", "pause"], paused: ["resume", "play"] });

export function Page() {
  const loaded = useLoaded(readScrub, []);
  useRepeated(loaded.reload, REFRESH_MS);
  const control = (/** @type {Api.ScrubCommand["action"]} */ action) => () =>
    void controlScrub(action).then(loaded.reload, (error) => say(explain(error), { isError: true }));
  const [action, icon] = CONTROLS[loaded.data?.state ?? "idle"];
  return h(
    "div",
    { class: "page scrub" },
    h(
      Heading,
      { title: t("nav.scrub"), name: t("nav.scrub"), about: t("job.scrub.about") },
      loaded.data &&
        may("objstore:ChangeCluster") && [
          loaded.data.current && h(Button, { onClick: control("cancel") }, t("scrub.cancel")),
          h(Button, { kind: "main", icon, onClick: control(action) }, t(`scrub.${action}`)),
        ],
    ),
    showLoaded(loaded, (scrub) => [
      scrub.unrecoverable > 0 && h(Losses, { count: scrub.unrecoverable }),
      scrub.current && h(Pass, { pass: scrub.current, title: t(scrub.state === "paused" ? "scrub.paused" : "scrub.running") }),
      h(Schedule, scrub),
      scrub.last && h(Pass, { pass: scrub.last, title: t("scrub.last") }),
    ]),
  );
}

/** @param {{rows: [string, string][]}} props */
const Facts = ({ rows }) =>
  h(
    "dl",
    null,
    rows.map(([name, value]) => h("div", { key: name }, h("dt", null, name), h("dd", null, h(Name, null, value)))),
  );

/** @param {string} time */
const fullTime = (time) => formatFullTime(new Date(time));

/** @param {Api.ScrubStatus} props */
function Schedule({ state, next, last_complete: lastComplete, interval_s: interval, rate_bytes: rate }) {
  const pending = state === "running" && interval ? t("scrub.after-this") : t("scrub.unscheduled");
  /** @type {[string, string][]} */
  const rows = [
    [t("scrub.last-complete"), lastComplete ? fullTime(lastComplete) : t("none")],
    [t("scrub.next"), state === "paused" ? t("state.paused") : next ? fullTime(next) : pending],
  ];
  if (interval) rows.push([t("scrub.interval"), formatDuration(interval)]);
  if (rate) rows.push([t("scrub.rate"), t("speed", { size: formatBytes(rate) })]);
  return h("section", { class: "move facts" }, h("h2", null, t("scrub.schedule")), h(Facts, { rows }));
}

/** @param {{pass: Api.ScrubPass, title: string}} props */
function Pass({ pass, title }) {
  const { bucket, started, ended, result, percent, objects, bytes, skipped } = pass;
  const outcome = result === "running" ? t("percent", { count: Math.floor(percent) }) : t(`pass.${result}`);
  /** @type {[string, string][]} */
  const rows = [
    [t("pass.scope"), bucket || t("pass.everything")],
    ended ? [t("pass.ended"), fullTime(ended)] : [t("pass.started"), fullTime(started)],
    [t("pass.checked"), `${t("objects.count", { count: objects })} (${formatBytes(bytes)})`],
    [t("pass.found"), formatNumber(pass.found)],
    [t("pass.repaired"), formatNumber(pass.repaired)],
    [t("pass.unrecoverable"), formatNumber(pass.unrecoverable)],
  ];
  return h(
    "section",
    { class: "move facts" },
    h("h2", null, title, " ", h("span", { class: `state ${result === "incomplete" ? "warn" : ""}` }, outcome)),
    result === "running" && h(Progress, { label: title, done: percent, all: 100, isSpoken: true }),
    skipped.map((cause) => h("p", { class: "note warn", key: cause }, h(Name, null, said(cause)))),
    h(Facts, { rows }),
  );
}

/** @param {{count: number}} props */
function Losses({ count }) {
  const mayList = may("objstore:ExplainObject");
  const [after, setAfter] = useState("");
  const loaded = useLoaded(
    async (signal) => (mayList ? listUnrecoverable(after, signal) : { objects: [], next: null }),
    [after, count],
  );
  return h(
    "section",
    { class: "losses" },
    h(Health, { kind: "bad", title: t("unrecoverable", { count }), problems: {} }, h("p", null, t("unrecoverable.about"))),
    !mayList && h("p", { class: "quiet" }, t("unrecoverable.denied")),
    showLoaded(loaded, ({ objects, next }) => [
      h(
        "ul",
        { class: "lines rules" },
        objects.map((loss) => h(Loss, { loss })),
      ),
      (after || next) &&
        h(
          "div",
          { class: "more" },
          h(Button, { onClick: () => setAfter(next ?? "") }, t(next ? "more.next" : "more.first")),
        ),
    ]),
  );
}

/** @param {{loss: Api.UnrecoverableObject}} props */
function Loss({ loss }) {
  const { bucket, key, version_id: version, upload_id: upload, cause, found, snapshots, is_in_window: isInWindow } = loss;
  // An incomplete upload has no page of its own. The bucket's settings list it.
  const link = upload ? href("settings", bucket) : href("object", bucket, key, { version });
  return h(
    "li",
    null,
    h(
      "div",
      null,
      key ? h("a", { href: link }, h(Name, null, `${bucket}/${key}`)) : h(Name, null, bucket || t("unrecoverable.catalog")),
      upload && h("span", { class: "state" }, t("unrecoverable.upload")),
      isInWindow && h("span", { class: "state" }, t("unrecoverable.window")),
      snapshots.length > 0 && h("p", null, h(Name, null, t("unrecoverable.snapshots", { names: snapshots.join(", ") }))),
      h("p", { class: "quiet" }, h(Name, null, said(cause)), ` · ${formatTime(new Date(found))}`),
    ),
  );
}
