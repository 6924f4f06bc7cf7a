// The "My access keys" page. IAM authorizes every request, as it does for the AWS CLI.

import { listAll } from "../iam.js";
import { Empty, Heading, showCurrent } from "../parts/page.js";
import { h } from "../preact.js";
import { RequestError } from "../request.js";
import { useLoaded } from "../state/loading.js";
import { useSession } from "../state/session.js";
import { t } from "../texts.js";
import { AccessKeys } from "./access_keys.js";

export function Page() {
  const { name = "", is_account: isAccount } = useSession()?.user ?? {};
  const loaded = useLoaded(
    (signal) => /** @type {Promise<import("../iam.js").Key[]>} */ (listAll("ListAccessKeys", "AccessKeyMetadata", {}, signal)),
    [name],
  );
  const code = loaded.error instanceof RequestError && loaded.error.code;
  // IAM responds with ValidationError to a role session, which has no user name.
  const problem = code === "AccessDenied" ? "denied" : code === "ValidationError" && "role";
  const reason = problem && (name.startsWith("ldap:") ? "ldap" : problem);
  return h(
    "div",
    { class: "page" },
    h(Heading, { title: t("nav.my-keys"), name: t("nav.my-keys"), about: t(isAccount ? "my-keys.account" : "my-keys.about") }),
    reason
      ? h(Empty, { icon: "key", title: t(`my-keys.${reason}`) }, h("p", null, t(`my-keys.${reason}.about`)))
      : showCurrent(loaded, (keys) => h(AccessKeys, { owner: {}, name, keys, none: t("my-keys.none"), reload: loaded.reload })),
  );
}
