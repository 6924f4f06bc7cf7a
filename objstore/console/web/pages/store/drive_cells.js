// A drive: how it is, its room, which part of the ring it holds, and what of an object lies there.

import { formatBytes } from "../../format.js";
import { Name } from "../../parts/name.js";
import { h } from "../../preact.js";
import { said, t } from "../../texts.js";

const STRIP_HEIGHT = 16;

/**
 * Describe a storage scheme: `1+2` is three copies, `4+2` is four data shards and two parity shards.
 *
 * @param {string} scheme
 */
export function schemeWords(scheme) {
  const [data, parity] = scheme.split("+").map(Number);
  return data === 1 ? t("scheme.copies", { count: data + parity }) : t("scheme.pieces", { data, parity });
}

/**
 * Return the warning for a store with only one data drive, or "" if it has more.
 *
 * @param {Api.Drive[]} drives
 */
export function noRedundancy(drives) {
  const catalogs = drives.filter(({ role }) => role === "catalog").length;
  if (drives.length - catalogs !== 1) return "";
  if (catalogs === 0) return t("drives.one");
  return t(catalogs === 1 ? "drives.both" : "drives.one-data");
}

/**
 * Draw the drives of one node. Each role is numbered separately.
 *
 * @param {{drives: Api.Drive[], ring: Api.RingShape, places?: Api.Explanation}} props
 */
export const driveCells = ({ drives, ring, places }) =>
  drives.map((drive) => {
    const number = drives.filter(({ role }) => role === drive.role).indexOf(drive) + 1;
    return h(DriveCell, { drive, number, ring, places, key: drive.directory });
  });

/** @param {{drive: Api.Drive, number: number, ring: Api.RingShape, places?: Api.Explanation}} props */
function DriveCell({ drive, number, ring, places }) {
  const isCatalog = drive.role === "catalog";
  const { slot, directory, is_up: isUp, cause, size_bytes: size, free_bytes: free, errors } = drive;
  const shards = places?.blocks.flatMap((block) => block.shards).filter((shard) => shard.slot === slot) ?? [];
  const bad = shards.filter(({ state }) => state !== "good").length;
  const online = drive.slowness ? "slow" : "up";
  const state = isUp ? online : "down";
  const room = [
    h("progress", { value: size - free, max: size || 1, "aria-label": t("drive.used") }),
    h("p", { class: "quiet" }, t("drive.room", { free: formatBytes(free), size: formatBytes(size) })),
  ];
  return h(
    "li",
    { class: shards.length ? "holds" : "" },
    h(
      "header",
      null,
      h("strong", null, t(isCatalog ? "drive.catalog" : "drive", { number })),
      h("span", { class: `state ${state === "up" ? "good" : "bad"}` }, t(`drive.${state}`)),
    ),
    h("code", null, h(Name, null, directory)),
    isUp ? room : cause && h("p", { class: "bad" }, said(cause)),
    isCatalog && h("p", { class: "quiet" }, t("drive.catalog.about")),
    drive.slowness && h("p", { class: "bad" }, said(drive.slowness)),
    drive.next_step && h("p", null, said(drive.next_step)),
    h(Strip, { ring, slot, places }),
    errors > 0 && h("p", { class: "bad" }, t("drive.errors", { count: errors })),
    shards.length > 0 &&
      h(
        "p",
        { class: `state ${bad ? "bad" : "good"}` },
        bad ? t("drive.bad-shards", { count: shards.length, bad }) : t("drive.shards", { count: shards.length }),
      ),
  );
}

/**
 * The ring, rolled out: marks where keys fall that this drive holds, and a line where the one is that was looked for.
 *
 * @param {{ring: Api.RingShape, slot: string, places?: Api.Explanation}} props
 */
function Strip({ ring: { homes, slots, partitions }, slot, places }) {
  const held = homes.flatMap((home, arc) => (home.some((at) => slots[at] === slot) ? [arc] : []));
  // With as many drives as pieces each holds all of it, and one that was drained nothing.
  if (held.length % homes.length === 0) return null;
  const label = t("ring.held", { percent: Math.round((100 * held.length) / homes.length) });
  const found = places?.blocks[0] && Math.floor((places.blocks[0].partition * homes.length) / partitions);
  return h(
    "svg",
    {
      class: "strip",
      viewBox: `0 0 ${homes.length} ${STRIP_HEIGHT}`,
      preserveAspectRatio: "none",
      role: "img",
      "aria-label": label,
    },
    h("title", null, label),
    h("path", { d: held.map((arc) => `M${arc + 0.5} 0V${STRIP_HEIGHT}`).join("") }),
    found !== undefined && h("path", { class: "found", d: `M${found + 0.5} 0V${STRIP_HEIGHT}` }),
  );
}

/** @param {Api.Node} node */
export const isOnline = ({ state }) => ["self", "alive", "suspect"].includes(state);

/**
 * Return the nodes that should be online but are not.
 *
 * @param {{nodes: Api.Node[]}} cluster
 */
export const offlineNodes = ({ nodes }) => nodes.filter((node) => !isOnline(node) && !node.out);
