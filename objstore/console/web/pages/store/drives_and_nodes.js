// What the store stands on: its drives, or the nodes of a cluster with theirs; and where one object lies.

import { explainObject, readActivity, readCluster, readHealth } from "../../admin.js";
import { formatBytes } from "../../format.js";
import { Button } from "../../parts/button.js";
import { explain } from "../../parts/failure.js";
import { Field } from "../../parts/field.js";
import { Health, healthOf } from "../../parts/health.js";
import { Heading, showLoaded } from "../../parts/page.js";
import { h, useEffect, useState } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling, useRepeated } from "../../state/polling.js";
import { isCluster, may } from "../../state/session.js";
import { t } from "../../texts.js";
import { Summary } from "../monitoring/summary.js";
import { Healing } from "./background_jobs.js";
import { driveCells, noRedundancy, schemeWords } from "./drive_cells.js";
import { Nodes } from "./node_boxes.js";
import { Tolerance } from "./fault_tolerance.js";

const LOOK_MS = 10_000;
const JOBS_REFRESH_MS = 3000;

/** @param {{place: import("../../router.js").Place}} props */
export function Page({ place: { query } }) {
  const loaded = useLoaded((signal) => readCluster(signal), []);
  const [places, setPlaces] = useState(/** @type {Api.Explanation | undefined} */ (undefined));
  const health = useLoaded(readHealth, []);
  useRepeated(loaded.reload, LOOK_MS);
  useRepeated(health.reload, LOOK_MS);
  const shared = { places, report: health.error ? undefined : health.data };
  const title = t(isCluster() ? "nav.nodes" : "nav.cluster");
  return h(
    "div",
    { class: "page" },
    h(Heading, { title, name: title }),
    may("objstore:GetActivity") && h(HealingJobs, null),
    showLoaded(loaded, (cluster) => [
      isCluster()
        ? h(Nodes, { ...cluster, ...shared }, h(Drives, { ...cluster, ...shared }))
        : h(Drives, { ...cluster, ...shared }),
      h(Tolerance, null),
      may("objstore:ExplainObject") && h(Finder, { setPlaces, places, bucket: query.bucket, keyName: query.key }),
    ]),
  );
}

/** In a cluster, `Nodes` shows the rebalance together with its controls. */
function HealingJobs() {
  const loaded = useLoaded(readActivity, []);
  usePolling(loaded, JOBS_REFRESH_MS);
  return h(Healing, { jobs: (loaded.data?.jobs ?? []).filter(({ name }) => name !== "move" || !isCluster()) });
}

/** @param {Api.Cluster & {places?: Api.Explanation, report?: Api.HealthReport}} props */
function Drives({ scheme, drives, ring, report, places }) {
  const away = drives.filter(({ is_up: isUp }) => !isUp).length;
  const warning = noRedundancy(drives);
  const title = away
    ? t("drives.away", { count: away, all: drives.length })
    : warning || t("drives.all", { count: drives.length });
  return [
    h(
      Health,
      { ...healthOf(report, Boolean(warning)), title },
      h(Summary, { report }),
      !warning && h("p", null, schemeWords(scheme)),
    ),
    h("ul", { class: "drives" }, driveCells({ drives, ring, places })),
  ];
}

/** @param {{places?: Api.Explanation, setPlaces: (places?: Api.Explanation) => void, bucket?: string, keyName?: string}} props */
function Finder({ places, setPlaces, bucket = "", keyName = "" }) {
  const [where, setWhere] = useState(bucket && `${bucket}/${keyName}`);
  const [error, setError] = useState("");
  const find = async () => {
    setError("");
    const [name, ...key] = where.split("/");
    try {
      setPlaces(await explainObject(name, key.join("/")));
    } catch (failure) {
      setPlaces(undefined);
      setError(explain(failure));
    }
  };
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    void find();
  };
  useEffect(() => {
    if (where) void find(); // somebody came from the page of an object
  }, []);
  return h(
    "section",
    { class: "finder" },
    h("h2", null, t("find-key")),
    h(
      "form",
      { class: "test", onSubmit: submit },
      h(Field, { label: t("test.where"), value: where, onInput: setWhere, placeholder: "photos/2026/a.jpg", required: true }),
      h(Button, { type: "submit", icon: "search" }, t("find-key.run")),
      error && h("p", { class: "note bad", role: "alert" }, error),
      places && h("p", { class: "note", role: "status" }, placesText(places)),
    ),
  );
}

/** @param {Api.Explanation} places */
function placesText({ is_inline: isInline, size, blocks_count: count, scheme }) {
  if (isInline || !scheme) return t("places.inline", { size: formatBytes(size) });
  return `${t("places", { size: formatBytes(size), count })} ${schemeWords(scheme)}`;
}
