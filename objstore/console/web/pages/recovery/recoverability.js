// What keeps a bucket's deleted and overwritten data besides versioning: the restore window and snapshots. Every statement that
// a deletion is permanent depends on this.

import { readWindow } from "../../data_services.js";
import { formatDuration } from "../../format.js";
import { mayRestoreIn } from "../../permissions.js";
import { h } from "../../preact.js";
import { href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";

/**
 * @typedef {object} Recovery
 * @property {string} bucket
 * @property {string} prefix the folder in question
 * @property {number} [seconds] the length of the restore window; undefined if it cannot be read
 * @property {number} [versions] the number of versions that the window holds
 * @property {boolean} [hasSnapshots] undefined if that cannot be read
 * @property {boolean} [mayRestore] whether the user can restore from the window; undefined says nothing about that
 */

/**
 * @param {string} bucket
 * @param {string} [prefix]
 * @returns {Promise<Recovery>}
 */
export async function readRecovery(bucket, prefix = "") {
  const status = await readWindow(bucket).catch(() => undefined);
  if (!status) return { bucket, prefix };
  const { seconds, versions, has_snapshots: hasSnapshots } = status;
  const mayRestore = seconds > 0 && (await mayRestoreIn(bucket, prefix).catch(() => false));
  return { bucket, prefix, seconds, versions, hasSnapshots: hasSnapshots ?? undefined, mayRestore };
}

/**
 * @param {string} bucket
 * @param {string} [prefix]
 */
export const useRecovery = (bucket, prefix = "") => useLoaded(() => readRecovery(bucket, prefix), [bucket, prefix]).data;

/**
 * Return whether it is known that nothing keeps a version once it is deleted or overwritten.
 *
 * @param {Recovery | undefined} recovery
 */
export const isFinal = (recovery) => recovery?.seconds === 0 && recovery.hasSnapshots === false;

/** @param {string} key */
export const folderOf = (key) => key.slice(0, key.lastIndexOf("/") + 1);

/** @param {{bucket: string, prefix?: string}} folder */
export const restoreTab = ({ bucket, prefix }) => href("settings", bucket, "", { tab: "restore", prefix });

/**
 * The sentences about what keeps deleted data. There are none if nothing does.
 *
 * @param {{recovery: Recovery | undefined, close?: () => void}} props `close` closes the surrounding dialog
 */
export function Kept({ recovery, close }) {
  if (!recovery || isFinal(recovery)) return null;
  const { seconds, hasSnapshots, mayRestore } = recovery;
  if (seconds === undefined) return h("p", { class: "note" }, t("kept.unknown"));
  if (!seconds) return h("p", { class: "note" }, t(hasSnapshots ? "kept.only-snapshots" : "kept.unknown-snapshots"));
  return h(
    "p",
    { class: "note" },
    t("kept.window", { time: formatDuration(seconds) }),
    hasSnapshots && ` ${t("kept.snapshots")}`,
    " ",
    mayRestore ? h("a", { href: restoreTab(recovery), onClick: close }, t("kept.open")) : mayRestore === false && t("kept.ask"),
  );
}
