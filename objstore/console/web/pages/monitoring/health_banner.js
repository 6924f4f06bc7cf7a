// One line above every page while the store is not whole, or puts itself in order. It leads to where one sees more.

import { readActivity, readCluster } from "../../admin.js";
import { Icon } from "../../parts/icon.js";
import { h } from "../../preact.js";
import { href, usePlace } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { useRepeated } from "../../state/polling.js";
import { may } from "../../state/session.js";
import { t } from "../../texts.js";

const LOOK_MS = 10_000;

/** @param {AbortSignal} signal */
async function look(signal) {
  const activity = may("objstore:GetActivity") ? readActivity(signal) : { jobs: [] };
  const [cluster, { jobs }] = await Promise.all([readCluster(signal), activity]);
  const away = cluster.drives.filter(({ is_up: isUp }) => !isUp).length;
  const left = jobs.reduce((sum, job) => sum + (["repair", "rebuild"].includes(job.name) ? (job.left ?? 0) : 0), 0);
  return { away, all: cluster.drives.length, left };
}

/** For whoever may see the drives; others could do nothing about it. */
export const Notice = () => (may("objstore:GetCluster") ? h(Line, null) : null);

function Line() {
  const { page } = usePlace();
  const { data, reload } = useLoaded(look, []);
  useRepeated(reload, LOOK_MS);
  if (page === "overview") return null; // it lists the same conditions
  if (data?.away && page !== "cluster") {
    const text = t("drives.away", { count: data.away, all: data.all });
    return h(
      "a",
      { class: "notice bad", role: "status", href: href("cluster") },
      h(Icon, { name: "warning" }),
      `${text} ${t("notice.served")}`,
    );
  }
  if (data?.left && page !== "activity" && page !== "cluster") {
    return h(
      "a",
      { class: "notice", role: "status", href: href("activity") },
      h(Icon, { name: "activity" }),
      t("notice.repair", { count: data.left }),
    );
  }
  return null;
}
