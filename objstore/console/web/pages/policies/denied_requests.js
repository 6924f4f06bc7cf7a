// Requests that were refused of late, each with the statement that did it.

import { formatFullTime, formatTime, quoted, visible } from "../../format.js";
import { iam, pagesOf } from "../../iam.js";
import { Button } from "../../parts/button.js";
import { Dialog, openDialog } from "../../parts/dialog.js";
import { Name } from "../../parts/name.js";
import { Empty, Heading, showLoaded } from "../../parts/page.js";
import { say } from "../../parts/toast.js";
import { h } from "../../preact.js";
import { href } from "../../router.js";
import { useLoaded } from "../../state/loading.js";
import { session } from "../../state/session.js";
import { t } from "../../texts.js";
import { useMay } from "../common/iam_permission_checks.js";

/** @typedef {import("../../iam.js").RefusedRequest} RefusedRequest */

const ARN = "arn:aws:s3:::";
/** The server's reason if an Allow for the user is missing. Another one would not lift a boundary or a session policy. */
const NOTHING_ALLOWS = "nothing allows it (identity policies)";
const LIMITS = /** @type {const} */ ([
  [NOTHING_ALLOWS, "test.nothing"],
  ["nothing allows it (permissions boundary)", "refused.boundary"],
  ["nothing allows it (session policy)", "refused.session"],
  ["nothing allows it (bucket policy)", "refused.bucket"],
]);

/** What has a meaning in the resources of policies, written as itself. */
const exact = (/** @type {string} */ resource) => resource.replace(/[*?$]/g, "${$&}");

/** @param {AbortSignal} signal */
async function load(signal) {
  /** @type {RefusedRequest[]} */
  const rows = [];
  let isPartial = false;
  for await (const page of pagesOf("ListRefusedRequests", {}, signal)) {
    rows.push(...(page.RefusedRequests ?? []));
    isPartial ||= page.SilentNodes?.length > 0;
  }
  return { rows, isPartial };
}

export function Page() {
  const loaded = useLoaded(load, []);
  return h(
    "div",
    { class: "page" },
    h(
      Heading,
      { title: t("nav.refused"), name: t("nav.refused"), about: t("refused.about") },
      h(Button, { icon: "retry", onClick: () => void loaded.reload() }, t("reload")),
    ),
    showLoaded(loaded, ({ rows, isPartial }) => [
      isPartial && h("p", { class: "note warn" }, t("refused.partial")),
      rows.length
        ? h(Denials, { rows })
        : !isPartial && h(Empty, { icon: "check", title: t("refused.none") }, h("p", null, t("refused.none.about"))),
    ]),
  );
}

/** @param {string} arn */
const nameIn = (arn) => arn.split(/[:/]/).at(-1) ?? arn;

/**
 * A user of another account is not the user of the same name in this one.
 *
 * @param {string} arn
 */
const isOwnUser = (arn) => arn.startsWith(`arn:aws:iam::${session.get()?.user?.account_id}:user/`);

/** @param {{rows: RefusedRequest[]}} props */
function Denials({ rows }) {
  const users = [...new Set(rows.map((row) => row.PrincipalArn))].filter(isOwnUser);
  const mayOpen = useMay(users.map((arn) => ["GetUser", { UserName: nameIn(arn) }]));
  const maySimulate = useMay(users.map((arn) => ["SimulatePrincipalPolicy", { PolicySourceArn: arn }]));
  const mayAllow = useMay(users.map((arn) => ["PutUserPolicy", { UserName: nameIn(arn) }]));
  const rightsOn = (/** @type {string} */ arn) => {
    const at = users.indexOf(arn);
    return { mayOpen: mayOpen[at], maySimulate: mayOpen[at] && maySimulate[at], mayAllow: mayAllow[at] };
  };
  return h(Table, { rows, rightsOn });
}

/** @typedef {{mayOpen?: boolean, maySimulate?: boolean, mayAllow?: boolean}} Rights on the user of a row */

/** @param {{rows: RefusedRequest[], rightsOn: (arn: string) => Rights}} props */
const Table = ({ rows, rightsOn }) =>
  h(
    "table",
    { class: "rows denials" },
    h("caption", { class: "unseen" }, t("nav.refused")),
    h(
      "thead",
      null,
      h(
        "tr",
        null,
        [t("refused.what"), t("refused.who"), t("refused.why"), t("refused.when")].map((text) =>
          h("th", { scope: "col", key: text }, text),
        ),
        h("th", { scope: "col", class: "tools" }, h("span", { class: "unseen" }, t("actions"))),
      ),
    ),
    h(
      "tbody",
      null,
      rows.map((row) =>
        h(Row, { row, ...rightsOn(row.PrincipalArn), key: row.RequestId + row.ActionName + row.PrincipalArn + row.Reason }),
      ),
    ),
  );

/** @param {Rights & {row: RefusedRequest}} props */
function Row({
  row: { PrincipalArn: arn, ActionName: action, ResourceArn, Reason: reason, LastRefused: at, Times: times },
  mayOpen,
  maySimulate,
  mayAllow,
}) {
  const name = nameIn(arn);
  const isS3 = action.startsWith("s3:");
  const time = new Date(at);
  const limit = LIMITS.find(([start]) => reason.startsWith(start));
  const resource = decodeURIComponent(ResourceArn);
  return h(
    "tr",
    null,
    h(
      "th",
      { scope: "row" },
      h("code", null, action),
      h("br", null),
      h("span", { class: "quiet" }, h(Name, null, resource.replace(ARN, ""))),
    ),
    h(
      "td",
      { title: arn },
      mayOpen ? h("a", { href: href("person", name) }, h(Name, null, name)) : h(Name, null, name || t("who.nobody")),
    ),
    h("td", { title: reason }, limit ? t(limit[1]) : h(Name, null, reason)),
    h(
      "td",
      { class: "time", title: formatFullTime(time) },
      formatTime(time),
      Number(times) > 1 && [h("br", null), h("span", { class: "quiet" }, t("times", { count: Number(times) }))],
    ),
    h(
      "td",
      { class: "tools below" },
      isS3 &&
        maySimulate &&
        limit?.[1] !== "refused.session" && // The simulator knows only the user's own policies.
        h(
          "a",
          {
            class: "button plain small",
            href: href("person", name, "", { action, resource }),
            "aria-label": t("refused.explain", { name: visible(action) }),
          },
          t("explain"),
        ),
      isS3 &&
        mayAllow &&
        reason.startsWith(NOTHING_ALLOWS) &&
        h(
          Button,
          { onClick: () => openDialog((close) => h(Allowing, { name, action, resource, close })) },
          t("refused.allow"),
        ),
    ),
  );
}

/** @param {{name: string, action: string, resource: string, close: () => void}} props */
function Allowing({ name, action, resource, close }) {
  const run = async () => {
    const statement = { Effect: "Allow", Action: action, Resource: exact(resource) };
    await iam("PutUserPolicy", {
      UserName: name,
      PolicyName: `${action.replace(":", "-")}-${Date.now()}`,
      PolicyDocument: JSON.stringify({ Version: "2012-10-17", Statement: [statement] }),
    });
    say(t("policy.saved"));
  };
  return h(
    Dialog,
    { title: t("refused.allow.title", { name: quoted(name) }), action: t("policy.allow"), close, run },
    h("p", null, h("code", null, action), " · ", h(Name, null, resource.replace(ARN, ""))),
  );
}
