// A new key: the secret is shown this once, ready for the places where it is used.

import { quoted } from "../../format.js";
import { Button } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { Dialog } from "../../parts/dialog.js";
import { h } from "../../preact.js";
import { session } from "../../state/session.js";
import { t } from "../../texts.js";

/** @param {import("../../iam.js").NewKey} key */
function environment({ AccessKeyId: id, SecretAccessKey: secret }) {
  const { s3_url: url = "", region = "" } = session.get()?.server ?? {};
  const lines = { AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret, AWS_ENDPOINT_URL: url, AWS_DEFAULT_REGION: region };
  return Object.entries(lines)
    .map(([name, value]) => `export ${name}=${value}`)
    .join("\n");
}

/** @param {{newKey: import("../../iam.js").NewKey, name: string, close: () => void}} props */
export function NewKey({ newKey, name, close }) {
  const lines = environment(newKey);
  const rows = /** @type {const} */ ([
    ["access-key", newKey.AccessKeyId],
    ["secret-key", newKey.SecretAccessKey],
  ]);
  return h(
    Dialog,
    { title: t("key.new", { name: quoted(name) }), close, isWide: true },
    h("p", { class: "note warn" }, t("key.once")),
    rows.map(([label, value]) =>
      h(
        "div",
        { class: "secret", key: label },
        h("span", { class: "quiet" }, t(label)),
        h("code", null, value),
        h(Button, { kind: "quiet", icon: "copy", label: `${t("copy")}: ${t(label)}`, onClick: () => void copy(value) }),
      ),
    ),
    h("p", { class: "quiet" }, t("key.lines")),
    h(
      "div",
      { class: "command" },
      h("code", null, lines),
      h(Button, { kind: "quiet", icon: "copy", label: t("copy"), onClick: () => void copy(lines) }),
    ),
  );
}
