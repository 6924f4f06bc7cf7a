// The first lines for other clients, ready to paste.

import { Button } from "../../parts/button.js";
import { copy } from "../../parts/clipboard.js";
import { h, useState } from "../../preact.js";
import { t } from "../../texts.js";

/** @param {string} url */
const lines = (url) => ({
  aws: `aws --endpoint-url ${url} s3 mb s3://photos`,
  boto3: `boto3.client("s3", endpoint_url="${url}").create_bucket(Bucket="photos")`,
  rclone: `rclone config create local s3 provider=Other endpoint=${url} env_auth=true`,
});

/** @param {{url: string}} props */
export function FirstSteps({ url }) {
  const all = lines(url);
  const [client, setClient] = useState(/** @type {keyof typeof all} */ ("aws"));
  return h(
    "div",
    { class: "first-steps" },
    h("p", { class: "quiet" }, t("first-steps")),
    h(
      "div",
      { class: "tabs" },
      /** @type {(keyof typeof all)[]} */ (Object.keys(all)).map((name) =>
        h(
          "button",
          { type: "button", class: "tab", "aria-pressed": name === client, key: name, onClick: () => setClient(name) },
          name,
        ),
      ),
    ),
    h(
      "div",
      { class: "command" },
      h("code", null, all[client]),
      h(Button, { kind: "quiet", icon: "copy", label: t("copy"), onClick: () => void copy(all[client]) }),
    ),
  );
}
