// The event notification section of the bucket settings.

import { listBucketTargets } from "../../data_services.js";
import { childOf, childrenOf, node, textOf, withPath } from "../../documents.js";
import { listAt, textAt } from "../../parts/document_form.js";
import { h } from "../../preact.js";
import { useLoaded } from "../../state/loading.js";
import { t } from "../../texts.js";
import { showStatus } from "./missing_permissions.js";
import { Configuration, Rules, withRule } from "./xml_configuration.js";
import { NoTargets } from "../replication/targets.js";

/** @typedef {import("../../documents.js").Node} Node */
/** @typedef {import("../../parts/document_form.js").FormField} FormField */

/** @type {Record<string, string>} The element that holds the target's ARN in each kind of rule. */
const ARN_ELEMENTS = { QueueConfiguration: "Queue", TopicConfiguration: "Topic", CloudFunctionConfiguration: "CloudFunction" };
const EVENTS = /** @type {const} */ (["ObjectCreated", "ObjectRemoved", "ObjectTagging", "LifecycleExpiration"]);

/**
 * @param {"prefix" | "suffix"} name
 * @returns {FormField}
 */
function keyFilter(name) {
  const filters = (/** @type {Node} */ rule) => childrenOf(childOf(childOf(rule, "Filter"), "S3Key"), "FilterRule");
  const matches = (/** @type {Node} */ filter) => textOf(filter, "Name").toLowerCase() === name;
  return {
    label: t(name),
    get: (rule) => textOf(filters(rule).find(matches), "Value"),
    set: (rule, value) => {
      const next = filters(rule).filter((one) => !matches(one));
      if (value) next.push(node("FilterRule", [node("Name", name), node("Value", value)]));
      return withPath(rule, ["Filter", "S3Key"], next.length ? next : undefined);
    },
  };
}

/** @param {import("./missing_permissions.js").SectionProps} props */
export function Notifications({ bucket, can }) {
  const loaded = useLoaded((signal) => listBucketTargets(bucket, "notification-targets", signal), [bucket]);
  const targets = loaded.data ?? [];
  /** @type {(rule: Node) => FormField[]} */
  const fields = (rule) => [
    {
      label: t("target"),
      options: targets.map(({ arn, name, kind }) => [arn, `${name} (${kind})`]),
      ...textAt(ARN_ELEMENTS[rule.name]),
    },
    {
      label: t("notification.events"),
      type: "several",
      required: true,
      options: EVENTS.map((name) => [`s3:${name}:*`, t(`event.${name}`)]),
      ...listAt("Event"),
    },
    { ...keyFilter("prefix"), hint: t("prefix.about") },
    keyFilter("suffix"),
  ];
  const template = targets[0] && node("QueueConfiguration", [node("Queue", targets[0].arn), node("Event", "s3:ObjectCreated:*")]);
  return h(Configuration, {
    bucket,
    kind: "notification",
    draw: (root, save) => [
      h(Rules, {
        kind: "notification",
        can,
        rules: root.children.filter(({ name }) => name in ARN_ELEMENTS),
        template,
        name: { label: t("rule.name"), ...textAt("Id") },
        fields,
        replace: (old, next) => save(withRule(root, old, next)),
      }),
      !template && can("s3:PutBucketNotification") && showStatus(loaded, () => h(NoTargets, null)),
    ],
  });
}
