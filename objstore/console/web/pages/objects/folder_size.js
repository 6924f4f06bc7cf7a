// How much is in a folder, on request: the server looks at every object below it.

import { search } from "../../admin.js";
import { formatBytes, visible } from "../../format.js";
import { explain } from "../../parts/failure.js";
import { say } from "../../parts/toast.js";
import { h, useEffect, useState } from "../../preact.js";
import { t } from "../../texts.js";

/** @param {{bucket: string, folder: string, listing: unknown}} props a new `listing` discards the count */
export function Count({ bucket, folder, listing }) {
  const [shown, setShown] = useState("");
  useEffect(() => () => setShown(""), [listing]);
  const run = async () => {
    setShown("…");
    try {
      const { found, bytes } = await search({ bucket, prefix: folder, limit: 1 });
      setShown(`${t("objects.count", { count: found })} · ${formatBytes(bytes)}`);
    } catch (error) {
      setShown("");
      say(explain(error), { isError: true });
    }
  };
  if (shown) return h("span", { role: "status" }, shown);
  return h(
    "button",
    { type: "button", class: "button plain small", "aria-label": t("count.of", { name: visible(folder) }), onClick: run },
    t("count"),
  );
}
