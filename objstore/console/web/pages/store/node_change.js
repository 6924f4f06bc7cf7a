// Letting a node hold data, emptying it, or giving it up: what that would move is said first.

import { changeNodes } from "../../admin.js";
import { formatBytes, formatDuration } from "../../format.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Name } from "../../parts/name.js";
import { showLoaded } from "../../parts/page.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { said, t } from "../../texts.js";
import { schemeWords } from "./drive_cells.js";

/** @typedef {{kind: "add" | "drain" | "remove", node: Api.Node, before: Api.Node[], changed: () => unknown}} Change */

/** @param {Change} change */
export const openNodeChange = (change) => openDialog((close) => h(Question, { ...change, close }));

/** @param {Change & {close: () => void}} props */
function Question({ kind, node: { address }, before, changed, close }) {
  const wish = kind === "add" ? { add: address } : { drain: address, is_gone: kind === "remove" };
  const loaded = useLoaded((signal) => changeNodes({ ...wish, is_trial: true }, signal), []);
  const run = async () => {
    await changeNodes(wish);
    changed();
  };
  return h(
    Dialog,
    {
      title: t(`node-change.${kind}.title`, { name: address }),
      action: t(`node-change.${kind}.do`),
      isDanger: kind === "remove",
      isReady: loaded.data !== undefined,
      close,
      run,
    },
    h("p", null, t(`node-change.${kind}.about`)),
    showLoaded(loaded, (outlook) => h(Plan, { outlook, before })),
  );
}

/** @param {{outlook: Api.Outlook, before: Api.Node[]}} props */
function Plan({ outlook, before }) {
  const { moves_bytes: bytes, takes_s: seconds, nodes, shards, warnings } = outlook;
  const shares = new Map(before.map(({ address, share }) => [address, share]));
  const percent = (/** @type {number} */ share) => Math.round(100 * share);
  return [
    h("p", null, bytes ? t("plan.moves", { size: formatBytes(bytes), time: formatDuration(seconds) }) : t("plan.nothing")),
    h(
      "ul",
      { class: "lines plan" },
      nodes.map(({ address, share }) =>
        h(
          "li",
          { key: address },
          h(Name, null, address),
          h("span", null, t("plan.share", { before: percent(shares.get(address) ?? 0), after: percent(share) })),
        ),
      ),
    ),
    h("p", { class: "quiet" }, schemeWords(shards)),
    warnings.map((warning) => h("p", { class: "note warn", key: warning }, h(Name, null, said(warning)))),
  ];
}
