// Ways into a folder: drop files on the page, or choose them.

import { quoted } from "../../format.js";
import { Icon } from "../../parts/icon.js";
import { Menu } from "../../parts/menu.js";
import { h, useEffect, useRef, useState } from "../../preact.js";
import { t } from "../../texts.js";
import { chosenFiles, droppedFiles } from "../../transfers/chosen_files.js";
import { addFiles, arrivals } from "../../transfers/queue.js";

const RELOAD_MS = 700;

/**
 * @param {string} bucket
 * @param {string} folder
 * @param {import("../../transfers/chosen_files.js").Chosen[]} files
 */
const sendTo = (bucket, folder, files) => addFiles(files.map(({ path, file }) => ({ bucket, key: folder + path, file })));

/**
 * A page that takes what is dropped on it, and is read again when files have arrived in its folder.
 *
 * @param {{bucket: string, folder: string, mayWrite: boolean, changed: () => Promise<void>,
 *   children?: import("../../preact.js").ComponentChildren}} props
 */
export function DropZone({ bucket, folder, mayWrite, changed, children }) {
  const [isOver, setOver] = useState(false);
  const depth = useRef(0);
  const timer = useRef(/** @type {number | undefined} */ (undefined));
  useEffect(() => {
    const stop = arrivals.watch(() => {
      const arrived = arrivals.get();
      if (arrived?.bucket !== bucket || !arrived.key.startsWith(folder)) return;
      timer.current ??= setTimeout(() => ((timer.current = undefined), void changed()), RELOAD_MS);
    });
    return () => {
      clearTimeout(timer.current);
      timer.current = undefined;
      stop();
    };
  }, [bucket, folder, changed]);
  const move = (/** @type {number} */ step) => (/** @type {DragEvent} */ event) => {
    if (!event.dataTransfer?.types.includes("Files")) return;
    event.preventDefault();
    depth.current += step;
    setOver(depth.current > 0);
  };
  const onDrop = async (/** @type {DragEvent} */ event) => {
    event.preventDefault();
    depth.current = 0;
    setOver(false);
    if (mayWrite && event.dataTransfer) sendTo(bucket, folder, await droppedFiles(event.dataTransfer));
  };
  const hint = mayWrite ? t("drop", { name: quoted(folder || bucket) }) : t("error.needs", { action: "s3:PutObject" });
  return h(
    "div",
    { class: "page drop-zone", onDragEnter: move(1), onDragOver: move(0), onDragLeave: move(-1), onDrop },
    children,
    isOver && h("div", { class: "drop-hint" }, h(Icon, { name: mayWrite ? "upload" : "deny" }), hint),
  );
}

/** @param {{bucket: string, folder: string}} props */
export function UploadMenu({ bucket, folder }) {
  const files = useRef(/** @type {HTMLInputElement | null} */ (null));
  const folders = useRef(/** @type {HTMLInputElement | null} */ (null));
  const onChange = (/** @type {Event} */ event) => {
    const input = /** @type {HTMLInputElement} */ (event.target);
    sendTo(bucket, folder, chosenFiles(input.files));
    input.value = "";
  };
  return h(
    "div",
    { class: "upload" },
    h("input", { ref: files, type: "file", multiple: true, hidden: true, "aria-label": t("upload.files"), onChange }),
    h("input", { ref: folders, type: "file", webkitdirectory: true, hidden: true, "aria-label": t("upload.folder"), onChange }),
    h(Menu, {
      label: t("upload"),
      icon: "upload",
      text: t("upload"),
      kind: "main",
      actions: [
        { text: t("upload.files"), icon: "file", run: () => files.current?.click() },
        { text: t("upload.folder"), icon: "folder", run: () => folders.current?.click() },
      ],
    }),
  );
}
