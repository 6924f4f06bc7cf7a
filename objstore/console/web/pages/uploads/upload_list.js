// Every upload: what failed first, then what runs; and those of an earlier page that can go on.

import { formatBytes, formatTime, quoted, visible } from "../../format.js";
import { Button } from "../../parts/button.js";
import { explain } from "../../parts/failure.js";
import { Name } from "../../parts/name.js";
import { Empty, Heading } from "../../parts/page.js";
import { Progress } from "../../parts/progress.js";
import { say } from "../../parts/toast.js";
import { h, useRef } from "../../preact.js";
import { href } from "../../router.js";
import { abortUpload } from "../../s3.js";
import { useLoaded } from "../../state/loading.js";
import { useStore } from "../../state/store.js";
import { t } from "../../texts.js";
import { FileChangedError } from "../../transfers/checksums.js";
import { allRemembered, forget, isSameFile } from "../../transfers/resumable_uploads.js";
import { addFiles, allTransfers, drop, dropDone, keepBoth, pause, replace, resume, ticks } from "../../transfers/queue.js";
import { sumOfAll } from "../../transfers/speed.js";
import { pace } from "./progress_panel.js";

/** @typedef {import("../../transfers/queue.js").Transfer} Transfer */

const ORDER = { exists: 0, failed: 1, running: 2, paused: 3, waiting: 4, done: 5 };
const ROWS_MAX = 200;

export function Page() {
  useStore(ticks);
  const all = allTransfers();
  const sum = sumOfAll();
  const shown = all.toSorted((one, other) => ORDER[one.state] - ORDER[other.state] || one.id - other.id);
  const each = (
    /** @type {import("../../transfers/queue.js").State[]} */ states,
    /** @type {(transfer: Transfer) => void} */ act,
  ) => {
    const some = all.filter(({ state }) => states.includes(state));
    return some.length > 1 && (() => some.forEach(act));
  };
  const actions = /** @type {const} */ ([
    ["pause", each(["running", "waiting"], pause)],
    ["go-on", each(["paused"], resume)],
    ["retry", each(["failed"], resume)],
    ["replace.all", each(["exists"], replace)],
    ["keep-both.all", each(["exists"], keepBoth)],
    ["skip.all", each(["exists"], drop)],
    ["clear-done", each(["done"], () => undefined) && dropDone],
  ]);
  return h(
    "div",
    { class: "page" },
    h(
      Heading,
      {
        title: t("nav.transfers"),
        name: t("nav.transfers"),
        about: sum.left > 0 && [t("sending", { count: sum.left }), pace(sum)].filter(Boolean).join(" · "),
      },
      actions.map(([name, run]) => run && h(Button, { key: name, onClick: run }, t(name))),
    ),
    h(Unfinished, { key: all.length }),
    shown.length
      ? h(
          "ul",
          { class: "transfers" },
          shown.slice(0, ROWS_MAX).map((transfer) => h(Row, { transfer, key: transfer.id })),
        )
      : h(Empty, { icon: "transfers", title: t("transfers.none") }, h("p", null, t("transfers.none.about"))),
    shown.length > ROWS_MAX && h("p", { class: "quiet" }, t("transfers.more", { count: shown.length - ROWS_MAX })),
  );
}

/** @param {{transfer: Transfer}} props */
function Row({ transfer }) {
  const { bucket, key, file, sent, state, error } = transfer;
  const buttons = /** @type {const} */ ({
    waiting: [["pause", pause]],
    running: [["pause", pause]],
    paused: [
      ["go-on", resume],
      ["remove", drop],
    ],
    failed: [
      ["retry", resume],
      ["remove", drop],
    ],
    exists: [
      ["replace", replace],
      ["keep-both", keepBoth],
      ["skip", drop],
    ],
    done: [],
  })[state];
  const why = error instanceof FileChangedError ? t("error.file-changed") : error && state !== "exists" && explain(error);
  return h(
    "li",
    { class: `transfer ${state}` },
    h(
      "div",
      null,
      h("a", { href: href("object", bucket, key) }, h(Name, null, `${bucket}/${key}`)),
      h("p", { class: "quiet" }, formatBytes(file.size), " · ", t(`state.${state}`), why && ` · ${why}`),
    ),
    state !== "done" && state !== "exists" && h(Progress, { label: visible(key), done: sent, all: file.size }),
    h(
      "div",
      { class: "actions" },
      buttons.map(([name, run]) => h(Button, { key: name, onClick: () => run(transfer) }, t(name))),
    ),
  );
}

/** Uploads that a reload or the end of the browser has cut: the server has their parts, the person has the file. */
function Unfinished() {
  const { data = [], reload } = useLoaded(allRemembered, []);
  const here = new Set(allTransfers().map(({ bucket, key }) => `${bucket}/${key}`));
  const left = data.filter(({ bucket, key }) => !here.has(`${bucket}/${key}`));
  if (!left.length) return null;
  return h(
    "section",
    { class: "unfinished" },
    h("h2", null, t("unfinished", { count: left.length })),
    h("p", { class: "quiet" }, t("unfinished.about")),
    h(
      "ul",
      { class: "transfers" },
      left.map((upload) => h(UnfinishedRow, { upload, reload, key: upload.id })),
    ),
  );
}

/** @param {{upload: import("../../transfers/resumable_uploads.js").Remembered, reload: () => Promise<void>}} props */
function UnfinishedRow({ upload, reload }) {
  const { id, bucket, key, name, size, modified } = upload;
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const choose = () => {
    const file = input.current?.files?.[0];
    if (!file) return;
    if (isSameFile(upload, file)) addFiles([{ bucket, key, file }]);
    else say(t("another-file", { name: quoted(name), size: formatBytes(size) }), { isError: true });
  };
  const discard = async () => {
    // Gone at the server already, or to be cleaned up there: here it is forgotten in each case.
    await abortUpload(bucket, key, id).catch(() => undefined);
    await forget(id);
    await reload();
  };
  return h(
    "li",
    { class: "transfer" },
    h(
      "div",
      null,
      h(Name, null, `${bucket}/${key}`),
      h("p", { class: "quiet" }, quoted(name), " · ", formatBytes(size), " · ", formatTime(new Date(modified))),
    ),
    h("input", { ref: input, type: "file", hidden: true, "aria-label": t("choose-again"), onChange: choose }),
    h(
      "div",
      { class: "actions" },
      h(Button, { kind: "main", onClick: () => input.current?.click() }, t("choose-again")),
      h(Button, { onClick: () => void discard() }, t("discard")),
    ),
  );
}
