// The Imports page: the progress that each `objstore-node import` process reports.

import { forgetImport, listImports } from "../../data_services.js";
import { formatBytes, formatDuration, formatFullTime, formatNumber } from "../../format.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { Progress } from "../../parts/progress.js";
import { Item, ItemList, Properties, reportFailure } from "../../parts/settings.js";
import { KeyTable } from "../../parts/table.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { usePolling } from "../../state/polling.js";
import { may } from "../../state/session.js";
import { t } from "../../texts.js";

const REFRESH_MS = 2000;
const ACTIVE = ["copying", "watching", "verifying"];

export function Page() {
  const loaded = useLoaded(listImports, []);
  usePolling(loaded, REFRESH_MS);
  return h(
    "div",
    { class: "page" },
    h(Heading, { title: t("nav.imports"), name: t("nav.imports"), about: t("imports.about") }),
    showLoaded(loaded, ({ imports }) =>
      imports.length
        ? h(ItemList, { none: "", items: imports.map((one) => h(ImportRow, { ...one, reload: loaded.reload, key: one.id })) })
        : h(
            Empty,
            { icon: "download", title: t("imports.none") },
            h("p", null, t("imports.start")),
            h("code", null, "objstore-node import --help"),
          ),
    ),
  );
}

/** @param {Api.ImportStatus & {reload: () => Promise<void>}} props */
function ImportRow({ id, source, state, updated, is_stale: isStale, progress, reload }) {
  const { bytes_copied: copied, bytes_left: left, bytes_per_second: speed, failed, failures, is_listed: isListed } = progress;
  const isActive = ACTIVE.includes(state) && !isStale;
  const isSilent = ACTIVE.includes(state) && isStale;
  const amount = (/** @type {number} */ count, /** @type {number} */ bytes) =>
    t("import.amount", { count, size: formatBytes(bytes) });
  const rows = [
    [t("import.copied"), amount(progress.versions_copied, copied)],
    [t(isListed ? "import.left" : "import.left-so-far"), progress.versions_left ? amount(progress.versions_left, left) : ""],
    [t("import.speed"), isActive && speed ? t("speed", { size: formatBytes(speed) }) : ""],
    [t("import.time-left"), isActive && isListed && speed && left ? formatDuration(left / speed) : ""],
    [t("import.lag"), isActive && progress.lag_seconds !== null ? formatDuration(progress.lag_seconds) : ""],
    [t("pitr.deleted"), progress.deleted ? formatNumber(progress.deleted) : ""],
    [t("pitr.count.failed"), failed ? formatNumber(failed) : ""],
    [t("delivery.error"), progress.error],
    [t("import.updated"), formatFullTime(new Date(updated))],
  ];
  const kind =
    state === "failed" ? "bad" : isSilent || failed || progress.error ? "warn" : state === "finished" ? "good" : undefined;
  const forget = () => reportFailure(forgetImport(id).then(reload));
  return h(
    Item,
    {
      name: source,
      state: { text: t(isSilent ? "import.silent" : `import.${state}`), kind },
      actions: [!isActive && may("objstore:ReportImport") && { text: t("import.forget"), icon: "trash", run: forget }],
    },
    isActive && isListed && left > 0 && h(Progress, { label: source, done: copied, all: copied + left, isSpoken: true }),
    h(Properties, { rows }),
    failures.length > 0 &&
      h(KeyTable, {
        caption: t("pitr.count.failed"),
        columns: [t("cause")],
        rows: failures.map(({ bucket, key, reason }) => [bucket ? `${bucket}/${key}` : "IAM", reason]),
      }),
  );
}
