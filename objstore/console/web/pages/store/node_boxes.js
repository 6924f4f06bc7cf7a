// The nodes of a cluster as boxes with their drives: how they are, what the next loss would cost, and data on its way.

import { changeNodes, readNodes } from "../../admin.js";
import { formatBytes, formatDuration } from "../../format.js";
import { Button } from "../../parts/button.js";
import { explain } from "../../parts/failure.js";
import { Health, healthOf } from "../../parts/health.js";
import { Name } from "../../parts/name.js";
import { showLoaded } from "../../parts/page.js";
import { Progress } from "../../parts/progress.js";
import { say } from "../../parts/toast.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { may } from "../../state/session.js";
import { said, t, textOr } from "../../texts.js";
import { Summary } from "../monitoring/summary.js";
import { driveCells, isOnline, offlineNodes, schemeWords } from "./drive_cells.js";
import { openNodeChange } from "./node_change.js";

const LOOK_MS = 10_000;
const LOOK_AT_MOVE_MS = 2000;
const USUAL_PACE = 50;
const PACES = [5, 10, 25, USUAL_PACE, 75, 100];

/**
 * @param {Api.Cluster & {places?: Api.Explanation, report?: Api.HealthReport,
 *   children?: import("../../preact.js").ComponentChildren}} props
 */
export function Nodes({ scheme, drives, ring, report, places, children }) {
  const loaded = useLoaded((signal) => readNodes(signal), []);
  const { data, reload } = loaded;
  usePolling(loaded, data && !data.is_in_place ? LOOK_AT_MOVE_MS : LOOK_MS);
  const own = data?.nodes.find(({ state }) => state === "self")?.address;
  const shown = showLoaded(loaded, (cluster) => [
    h(Standing, { ...cluster, scheme, report }),
    !cluster.is_in_place && h(Move, { ...cluster, changed: reload }),
    h(
      "ul",
      { class: "nodes" },
      cluster.nodes.map((node) =>
        h(
          NodeBox,
          { node, cluster, changed: reload, key: node.address },
          driveCells({
            drives: drives.filter((drive) => (drive.node || own) === node.address).map((drive) => withoutNode(drive, node)),
            ring,
            places,
          }),
        ),
      ),
    ),
  ]);
  // Where nobody can say anything of nodes, the drives are still known.
  return [shown, loaded.error && !data && children];
}

/**
 * The box says on which node it is, and that this one does not answer.
 *
 * @param {Api.Drive} drive
 * @param {Api.Node} node
 */
const withoutNode = (drive, node) => ({
  ...drive,
  directory: drive.directory.replace(`${drive.node} `, ""),
  cause: isOnline(node) ? drive.cause : "",
});

/** @param {Api.Nodes & {scheme: string, report?: Api.HealthReport}} props */
function Standing({ nodes, next_loss: nextLoss, scheme, report }) {
  const away = offlineNodes({ nodes }).length;
  const title = away ? t("nodes.away", { count: away, all: nodes.length }) : t("nodes.all", { count: nodes.length });
  return h(
    Health,
    { ...healthOf(report, nextLoss !== "nothing"), title },
    h(Summary, { report }),
    h("p", null, t(`next-loss.${nextLoss}`)),
    h("p", null, schemeWords(scheme)),
  );
}

/** @param {Api.Nodes & {changed: () => unknown}} props */
function Move({ pace, move, changed }) {
  const set = async (/** @type {number | undefined} */ next) => {
    try {
      await changeNodes({ pace: next });
    } catch (error) {
      say(explain(error), { isError: true });
    }
    changed();
  };
  const [slower, faster] = [PACES.findLast((one) => one < pace), PACES.find((one) => one > pace)];
  const leftS = move?.progress?.left_s;
  const [done, all] = move?.progress ? [move.progress.percent, 100] : [move?.partitions_done ?? 0, move?.partitions ?? 0];
  const about = [
    move ? t("moving.done", { size: formatBytes(move.moved_bytes) }) : t("moving.begins"),
    leftS && `${t("left", { time: formatDuration(leftS) })}.`,
    move && move.waiting > 0 && t("moving.waiting", { count: move.waiting }),
    pace > 0 && t("moving.pace", { percent: pace }),
  ];
  return h(
    "section",
    { class: "move" },
    h("h2", null, t(pace ? "moving.title" : "moving.stopped")),
    move && h(Progress, { label: t("moving.title"), done, all, isSpoken: true }),
    h("p", { class: "quiet" }, about.filter(Boolean).join(" ")),
    may("objstore:ChangeCluster") &&
      h(
        "div",
        { class: "actions" },
        pace > 0 && [
          h(Button, { disabled: !slower, onClick: () => void set(slower) }, t("moving.slower")),
          h(Button, { disabled: !faster, onClick: () => void set(faster) }, t("moving.faster")),
        ],
        pace > 0
          ? h(Button, { icon: "pause", onClick: () => void set(0) }, t("moving.stop"))
          : h(Button, { icon: "play", onClick: () => void set(USUAL_PACE) }, t("moving.go-on")),
      ),
  );
}

/**
 * @param {{node: Api.Node, cluster: Api.Nodes, changed: () => unknown,
 *   children?: import("../../preact.js").ComponentChildren}} props
 */
function NodeBox({ node, cluster, changed, children }) {
  const { address, state, problem, zone, out, share } = node;
  const isThere = isOnline(node);
  const zones = new Set(cluster.nodes.map((one) => one.zone));
  const holds = out && textOr(out === "drained" && cluster.is_in_place ? "node-out.empty" : `node-out.${out}`, out);
  const about = [
    holds || (node.holds_data ? t("node.share", { percent: Math.round(100 * share) }) : t("node.no-data")),
    zones.size > 1 && zone,
  ];
  return h(
    "li",
    null,
    h(
      "header",
      null,
      h("h2", null, h(Name, null, address)),
      h("span", { class: `state ${isThere ? "good" : "bad"}` }, textOr(`node.${state}`, state)),
    ),
    h("p", { class: "quiet" }, about.filter(Boolean).join(" · ")),
    problem && h("p", { class: "bad" }, h(Name, null, said(problem))),
    h("ul", { class: "drives" }, children),
    may("objstore:ChangeCluster") && h(Actions, { node, isThere, cluster, changed }),
  );
}

/** @param {{node: Api.Node, isThere: boolean, cluster: Api.Nodes, changed: () => unknown}} props */
function Actions({ node, isThere, cluster, changed }) {
  const isLast = !cluster.nodes.some((one) => one !== node && one.holds_data && !one.out);
  if (!node.holds_data || (node.out ? !isThere : isLast)) return null;
  const kind = node.out ? "add" : isThere ? "drain" : "remove";
  const open = () => openNodeChange({ kind, node, before: cluster.nodes, changed });
  return h("footer", null, h(Button, { onClick: open }, t(`node-change.${kind}`)));
}
