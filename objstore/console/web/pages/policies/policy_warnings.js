// Warnings about stored policies with parts that the server does not enforce.

import { listPolicyWarnings } from "../../admin.js";
import { Failure } from "../../parts/failure.js";
import { Name } from "../../parts/name.js";
import { h } from "../../preact.js";
import { href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { useSession } from "../../state/session.js";
import { t } from "../../texts.js";

/** @param {unknown} policies the warnings are loaded again whenever this value changes */
export const usePolicyWarnings = (policies) =>
  useLoaded(async (signal) => (policies ? listPolicyWarnings(signal) : []), [policies]);

/** @param {{parts: string[]}} props */
const Parts = ({ parts }) =>
  h(
    "ul",
    null,
    parts.map((part, at) => h("li", { key: at }, h(Name, null, part))),
  );

/** @param {{parts?: string[]}} props */
export const Unsupported = ({ parts }) =>
  parts?.length ? h("div", { class: "note warn" }, h("p", null, t("unsupported.parts")), h(Parts, { parts })) : null;

/**
 * Return the page that shows a policy, if there is one. Users and groups of other accounts have none.
 *
 * @param {Api.PolicyWarning} warning
 * @param {string | undefined} account
 */
function placeOf({ kind, arn }, account) {
  const name = arn.split(/[:/]/).at(-1) ?? "";
  if (kind === "bucket") return href("settings", name);
  if (arn.startsWith(`arn:aws:iam::${account}:user/`)) return href("person", name);
  return arn.startsWith(`arn:aws:iam::${account}:group/`) ? href("group", name) : undefined;
}

/** @param {{loaded: import("../../state/loading.js").Loaded<Api.PolicyWarning[]>}} props */
export function PolicyWarnings({ loaded: { data = [], error, reload } }) {
  const account = useSession()?.user?.account_id;
  if (error) return h(Failure, { error, retry: () => void reload() });
  if (!data.length) return null;
  return h(
    "section",
    { class: "note warn" },
    h("h2", null, t("unsupported.title")),
    h("p", null, t("unsupported.about")),
    data.map((warning) => {
      const place = placeOf(warning, account);
      const title = h(Name, null, t(`unsupported.${warning.kind}`, { name: warning.policy_name, arn: warning.arn }));
      return h(
        "div",
        { key: `${warning.arn} ${warning.policy_name}` },
        h("strong", null, place ? h("a", { href: place }, title) : title),
        h(Parts, { parts: warning.unsupported }),
      );
    }),
  );
}
