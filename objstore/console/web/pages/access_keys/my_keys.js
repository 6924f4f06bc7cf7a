// The "My access keys" page.

import { Empty, Heading } from "../../parts/page.js";
import { h } from "../../preact.js";
import { may, useSession } from "../../state/session.js";
import { t } from "../../texts.js";
import { AccessKeys } from "./key_table.js";
import { AllKeysLink } from "./all_keys.js";

export function Page() {
  const { name = "", is_service_account: isServiceAccount, is_temporary: isTemporary } = useSession()?.user ?? {};
  // A permission helps only an IAM user who signed in with an IAM key. Other users have met a Deny.
  const advice = isServiceAccount ? t("my-keys.service-account") : !isTemporary && t("my-keys.denied.about");
  const denied = h(Empty, { icon: "key", title: t("my-keys.denied") }, advice && h("p", null, advice));
  return h(
    "div",
    { class: "page" },
    h(
      Heading,
      { title: t("nav.my-keys"), name: t("nav.my-keys"), about: t("my-keys.about") },
      may("iam:ListUsers") && h(AllKeysLink, null),
    ),
    h(AccessKeys, { name, none: t("my-keys.none"), denied }),
  );
}
