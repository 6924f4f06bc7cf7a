// What went wrong, in words that help, with the code and the number under which the server's log has it.

import { formatTime } from "../format.js";
import { h } from "../preact.js";
import { isLocked, RequestError } from "../request.js";
import { hasText, t } from "../texts.js";
import { Button } from "./button.js";
import { Icon } from "./icon.js";

/**
 * Return a sentence about an error.
 *
 * @param {unknown} error
 * @returns {string}
 */
export function explain(error) {
  if (!(error instanceof RequestError)) return error instanceof Error ? error.message : String(error);
  if (error.code === "Proxy") return t("error.Proxy", { status: error.status });
  if (isLocked(error)) return t("error.locked");
  const action = error.code === "AccessDenied" && (error.message.match(/\b(?:s3|iam|sts|objstore):[A-Z]\w+/)?.[0] ?? error.needs);
  if (action) return t("error.needs", { action });
  const known = `error.${error.code}`;
  return hasText(known) ? t(known, { message: error.message }) : error.message || t("error.other", { code: error.code });
}

/**
 * In place of what could not be loaded; above it, where older data are still shown.
 *
 * @param {{error: Error, retry: () => void, at?: Date}} props
 */
export function Failure({ error, retry, at }) {
  const { code = "", requestId = "" } = error instanceof RequestError ? error : {};
  return h(
    "div",
    { class: `failure ${at ? "above" : ""}`, role: "alert" },
    h(Icon, { name: code === "AccessDenied" ? "deny" : "warning" }),
    h(
      "div",
      null,
      h("p", null, explain(error), at && ` ${t("as-of", { time: formatTime(at) })}`),
      code && h("p", { class: "quiet" }, [code, requestId].filter(Boolean).join(" · ")),
    ),
    code !== "AccessDenied" && h(Button, { icon: "retry", onClick: retry }, t("retry")),
  );
}
