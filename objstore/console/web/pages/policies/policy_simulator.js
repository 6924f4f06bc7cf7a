// May somebody do something? Answered by what decides real requests.

import { judge } from "../../iam.js";
import { Button } from "../../parts/button.js";
import { explain } from "../../parts/failure.js";
import { Choice, Field } from "../../parts/field.js";
import { h, useState } from "../../preact.js";
import { t } from "../../texts.js";

const ARN = "arn:aws:s3:::";
const ACTIONS = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:ListBucket", "s3:CreateBucket", "s3:PutBucketPolicy"];

/** @param {{user: string, action?: string, resource?: string}} props */
export function AccessTest({ user, action = ACTIONS[0], resource = "" }) {
  const [asked, setAsked] = useState(action);
  const [where, setWhere] = useState(resource.replace(ARN, ""));
  const [answer, setAnswer] = useState(/** @type {import("../../iam.js").Verdict | undefined} */ (undefined));
  const [error, setError] = useState("");
  const options = [...new Set([action, ...ACTIONS])].map((name) => /** @type {[string, string]} */ ([name, name]));
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    setError("");
    try {
      setAnswer(await judge(user, asked, ARN + where));
    } catch (failure) {
      setAnswer(undefined);
      setError(explain(failure));
    }
  };
  return h(
    "form",
    { class: "test", onSubmit: submit },
    h(Choice, { label: t("test.action"), value: asked, options, onChange: (next) => (setAsked(next), setAnswer(undefined)) }),
    h(Field, {
      label: t("test.where"),
      value: where,
      onInput: (next) => (setWhere(next), setAnswer(undefined)),
      placeholder: "photos/2026/a.jpg",
      required: true,
    }),
    h(Button, { type: "submit" }, t("test.run")),
    error && h("p", { class: "note bad", role: "alert" }, error),
    answer && h(Answer, { answer }),
  );
}

/** @param {{answer: import("../../iam.js").Verdict}} props */
function Answer({ answer: { EvalDecision: decision, MatchedStatements: matched = [] } }) {
  const isAllowed = decision === "allowed";
  const by = matched.map(({ SourcePolicyId, SourcePolicyType }) => `${SourcePolicyId} (${SourcePolicyType})`).join(", ");
  return h(
    "p",
    { class: `note ${isAllowed ? "good" : "bad"}`, role: "status" },
    h("strong", null, t(isAllowed ? "test.yes" : "test.no")),
    " ",
    by ? t("test.by", { name: by }) : t(isAllowed ? "test.owner" : "test.nothing"),
  );
}
