// The upload progress panel at the bottom of every page.

import { formatBytes, formatDuration } from "../../format.js";
import { Button } from "../../parts/button.js";
import { Icon } from "../../parts/icon.js";
import { Progress } from "../../parts/progress.js";
import { h, useEffect, useState } from "../../preact.js";
import { href, usePlace } from "../../router.js";
import { useStore } from "../../state/store.js";
import { t } from "../../texts.js";
import { ticks } from "../../transfers/queue.js";
import { speedOf, sumOfAll } from "../../transfers/speed.js";

const SHOWN_MS = 8000;
/** What would take longer by the speed of the first moments says nothing. */
const LEFT_S_MAX = 172_800;

/**
 * Return speed and time left, as soon as they mean something.
 *
 * @param {import("../../transfers/speed.js").Sum} sum
 */
export function pace({ total, sent, running }) {
  const speed = speedOf(sent);
  const left = (total - sent) / speed;
  if (!running || !(left < LEFT_S_MAX)) return "";
  return `${t("speed", { size: formatBytes(speed) })} · ${t("left", { time: formatDuration(left) })}`;
}

export function Dock() {
  useStore(ticks);
  const { page } = usePlace();
  const sum = sumOfAll();
  const isDone = !sum.left && !sum.problems;
  const [isSeen, setSeen] = useState(false);
  useEffect(() => {
    setSeen(false);
    if (!isDone) return undefined;
    const timer = setTimeout(setSeen, SHOWN_MS, true);
    return () => clearTimeout(timer);
  }, [isDone, sum.files]);
  if (!sum.files || isSeen || page === "transfers") return null;
  const text = isDone ? t("sent", { count: sum.files }) : sum.left ? t("sending", { count: sum.left }) : "";
  return h(
    "aside",
    { class: "dock", "aria-label": t("nav.transfers") },
    h(Icon, { name: isDone ? "check" : "upload" }),
    h(
      "div",
      null,
      h(
        "p",
        null,
        text,
        text && sum.problems > 0 && " · ",
        sum.problems > 0 && h("a", { class: "bad", href: href("transfers") }, t("problems", { count: sum.problems })),
      ),
      sum.left > 0 && [
        h(Progress, { label: t("nav.transfers"), done: sum.sent, all: sum.total, isSpoken: true }),
        h("p", { class: "quiet" }, pace(sum)),
      ],
    ),
    isDone
      ? h(Button, { kind: "quiet", icon: "close", label: t("close"), onClick: () => setSeen(true) })
      : h("a", { class: "button plain", href: href("transfers") }, t("details")),
  );
}
