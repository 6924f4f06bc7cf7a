// Move, copy and rename. The server renames or copies each object, and an existing object is never overwritten.

import { s3Uri } from "../../commands.js";
import { copyObject, renameObject } from "../../copying.js";
import { IncompleteError, targetsOf } from "../../deletion.js";
import { baseName, quoted } from "../../format.js";
import { readLock } from "../../object_lock.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Choice, Field } from "../../parts/field.js";
import { say } from "../../parts/toast.js";
import { useAllowed } from "../../permissions.js";
import { h, useState } from "../../preact.js";
import { isDenial } from "../../request.js";
import { BATCH_KEYS, deleteObjects, versioningOf } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { inTurn } from "../../transfers/slots.js";
import { isFinal, useRecovery } from "../recovery/recoverability.js";

/** @typedef {import("../../deletion.js").Selection} Selection */

/**
 * @param {string} bucket
 * @param {Selection} selection
 * @param {string} folder the folder in view
 * @param {() => unknown} changed
 */
export const openMove = (bucket, selection, folder, changed) =>
  openDialog((close) => h(MoveForm, { bucket, selection, folder, changed, close }));

/**
 * @param {string} bucket
 * @param {Selection} selection one object or one folder
 * @param {(renamed?: string) => unknown} changed called with the new key if the rename succeeded
 */
export const openRename = (bucket, selection, changed) =>
  openDialog((close) => h(RenameForm, { bucket, selection, changed, close }));

/**
 * Return the new key of an object. A single object or folder takes `place` as its name, except that an object moves into a
 * `place` that is a folder. Several keep their names.
 *
 * @param {string} key
 * @param {Selection} selection
 * @param {string} place
 */
export function destination(key, { keys, folders }, place) {
  const within = folders.find((prefix) => key.startsWith(prefix));
  const isAlone = keys.length + folders.length === 1;
  if (within === undefined) return place === "" || place.endsWith("/") ? place + baseName(key) : place;
  const rest = key.slice(within.length);
  return isAlone ? place + rest : place + baseName(within) + rest;
}

/**
 * Copy a selection and, for a move, rename each object or else delete it after its copy. Throws
 * `IncompleteError` unless all succeed.
 *
 * @param {string} bucket
 * @param {Selection} selection
 * @param {{bucket: string, place: string, isMove: boolean, onProgress: (text: string) => void}} to
 */
async function carry(bucket, selection, { bucket: target, place, isMove, onProgress }) {
  // List first: when `a/b/` moves up to `a/`, a later page would contain objects that have already moved.
  const pages = [];
  for await (const page of targetsOf(bucket, selection, false)) pages.push(page);
  const sources = pages.flat();
  /** @type {import("../../deletion.js").Failed[]} */
  const failures = [];
  let [copied, count] = [0, 0];
  const renamed = new Set();
  const done = () => t(isMove ? "moved" : "copied.count", { count });
  const copy = async (/** @type {string} */ key) => {
    const newKey = destination(key, selection, place);
    if (isMove && target === bucket && (await renameObject(bucket, key, newKey))) renamed.add(key);
    else await copyObject({ bucket, key }, { bucket: target, key: newKey }, { mayReplace: false });
    onProgress(t("move.progress", { count: (copied += 1), total: sources.length }));
  };
  try {
    for (let at = 0; at < sources.length; at += BATCH_KEYS) {
      const batch = sources.slice(at, at + BATCH_KEYS);
      const results = await Promise.allSettled(batch.map(({ key }) => inTurn(() => copy(key))));
      const arrived = batch.filter((_, index) => results[index].status === "fulfilled");
      const failed = results.flatMap((one, index) => (one.status === "rejected" ? [{ ...batch[index], error: one.reason }] : []));
      const originals = arrived.filter(({ key }) => !renamed.has(key));
      const kept = isMove && originals.length ? (await deleteObjects(bucket, originals)).failed : [];
      count += arrived.length - kept.length;
      failures.push(...failed, ...kept);
      for (const { error } of failed) if (!isDenial(error)) throw error;
    }
  } catch (error) {
    throw new IncompleteError(done(), failures, error);
  }
  if (failures.length) throw new IncompleteError(done(), failures);
  return done();
}

/** @param {{bucket: string, target: string}} props */
function Effects({ bucket, target }) {
  const versioning = useLoaded((signal) => versioningOf(bucket, signal), [bucket]).data;
  const lock = useLoaded((signal) => readLock(bucket, signal), [bucket]).data;
  const recovery = useRecovery(bucket);
  return [
    h("p", { class: "quiet" }, t(target === bucket ? "move.keeps" : "move.keeps.no-acl")),
    versioning === "Suspended" && h("p", { class: "note" }, t(isFinal(recovery) ? "move.suspended" : "move.suspended.kept")),
    lock && h("p", { class: "note" }, t("move.locked")),
  ];
}

/** @param {{bucket: string, selection: Selection, folder: string, changed: () => unknown, close: () => void}} props */
function MoveForm({ bucket, selection, folder, changed, close }) {
  const all = [...selection.keys, ...selection.folders];
  const isAlone = all.length === 1;
  const [target, setTarget] = useState(bucket);
  const [typed, setTyped] = useState(isAlone ? all[0] : folder);
  const [way, setWay] = useState("move");
  const [progress, setProgress] = useState("");
  const isObject = isAlone && selection.keys.length === 1;
  const place = !isObject && typed && !typed.endsWith("/") ? `${typed}/` : typed;
  const uri = quoted(s3Uri(target, isObject ? destination(all[0], selection, place) : place));
  const isWithin = target === bucket && selection.folders.some((prefix) => place.startsWith(prefix));
  const isSame = target === bucket && all.every((key) => destination(key, selection, place) === key);
  const scope = isObject ? { key: destination(all[0], selection, place) } : { prefix: place };
  const mayWrite = useAllowed(target, scope, ["s3:PutObject"])("s3:PutObject");
  const run = async () => {
    try {
      say(await carry(bucket, selection, { bucket: target, place, isMove: way === "move", onProgress: setProgress }));
    } finally {
      setProgress("");
      changed();
    }
  };
  const ways = /** @type {[string, string][]} */ ([
    ["move", t("move")],
    ["copy", t("copy")],
  ]);
  return h(
    Dialog,
    {
      title: t("move.title"),
      action: t(way === "move" ? "move" : "copy"),
      close,
      run,
      isReady: mayWrite && Boolean(target) && !isSame && !isWithin,
    },
    h("p", null, isAlone ? quoted(all[0]) : t("selected", { count: all.length })),
    h(Choice, { label: t("move.way"), value: way, options: ways, onChange: setWay }),
    h(Field, { label: t("bucket"), value: target, onInput: setTarget }),
    h(Field, {
      label: t(isAlone ? "move.name" : "move.folder"),
      value: typed,
      onInput: setTyped,
      autofocus: true,
      hint: isAlone && !isObject ? t("move.contents", { name: quoted(all[0]), uri }) : t("move.result", { uri }),
      problem: isWithin && !isSame ? t("move.within") : mayWrite ? "" : t("move.denied"),
    }),
    h(Effects, { bucket, target }),
    progress && h("p", { class: "quiet", role: "status" }, progress),
  );
}

/** @param {{bucket: string, selection: Selection, changed: (renamed?: string) => unknown, close: () => void}} props */
function RenameForm({ bucket, selection, changed, close }) {
  const [key] = [...selection.keys, ...selection.folders];
  const [name, setName] = useState(baseName(key).replace(/\/$/, ""));
  const [progress, setProgress] = useState("");
  const place = key.slice(0, -baseName(key).length) + name + (selection.folders.length ? "/" : "");
  const hasSlash = name.includes("/");
  const run = async () => {
    try {
      await carry(bucket, selection, { bucket, place, isMove: true, onProgress: setProgress });
    } catch (error) {
      setProgress("");
      changed();
      throw error;
    }
    say(t("renamed", { name: quoted(name) }));
    changed(place);
  };
  return h(
    Dialog,
    { title: t("rename.title"), action: t("rename.title"), close, run, isReady: Boolean(name) && !hasSlash && place !== key },
    h("p", null, quoted(key)),
    h(Field, {
      label: t("rename.name"),
      value: name,
      onInput: setName,
      autofocus: true,
      problem: hasSlash ? t("rename.slash") : "",
    }),
    h(Effects, { bucket, target: bucket }),
    progress && h("p", { class: "quiet", role: "status" }, progress),
  );
}
