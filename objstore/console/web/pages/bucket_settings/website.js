// The static website section of the bucket settings.

import { childOf, childrenOf, node } from "../../documents.js";
import { formatNumber } from "../../format.js";
import { textAt } from "../../parts/document_form.js";
import { h } from "../../preact.js";
import { session } from "../../state/session.js";
import { t } from "../../texts.js";
import { Configuration, Toggled } from "./xml_configuration.js";

/** @typedef {import("../../parts/document_form.js").FormField} FormField */

const REDIRECT = "RedirectAllRequestsTo";
const TEMPLATE = node("WebsiteConfiguration", [node("IndexDocument", [node("Suffix", "index.html")])]);

/** @returns {FormField[]} */
const hostingFields = () => [
  { label: t("website.index"), hint: t("website.index.hint"), required: true, ...textAt("IndexDocument", "Suffix") },
  { label: t("website.error"), hint: t("website.error.hint"), ...textAt("ErrorDocument", "Key") },
];

/** @returns {FormField[]} */
const redirectFields = () => [
  { label: t("website.redirect"), required: true, ...textAt(REDIRECT, "HostName") },
  {
    label: t("website.protocol"),
    options: [
      ["", t("website.same-protocol")],
      ["https", "HTTPS"],
      ["http", "HTTP"],
    ],
    ...textAt(REDIRECT, "Protocol"),
  },
];

/**
 * Return the URL of a bucket's website, or "" if no website domain of the server covers the bucket.
 *
 * @param {string} bucket
 */
function websiteUrl(bucket) {
  const { website_domains: domains = [], s3_url: s3Url = "" } = session.get()?.server ?? {};
  const parent = domains.find((domain) => domain !== "*");
  const host = domains.includes(bucket)
    ? bucket
    : parent
      ? `${bucket}.${parent}`
      : domains.length && bucket.includes(".") && bucket;
  if (!host) return "";
  const { protocol, port } = new URL(s3Url);
  return `${protocol}//${host}${port && `:${port}`}/`;
}

/** @param {import("./missing_permissions.js").SectionProps} props */
export const Website = ({ bucket, can }) =>
  h(Configuration, {
    bucket,
    kind: "website",
    draw: (root, save) => {
      const url = websiteUrl(bucket);
      const count = childrenOf(childOf(root, "RoutingRules"), "RoutingRule").length;
      const fields = childOf(root, REDIRECT) ? redirectFields() : hostingFields();
      const more = [[t("website.rules"), count ? formatNumber(count) : ""]];
      return [
        !url && h("p", { class: "note warn" }, t("website.no-domain")),
        url &&
          root.children.length > 0 &&
          h("p", null, h("a", { href: url, target: "_blank", rel: "noreferrer" }, url), " ", t("website.public")),
        h(Toggled, { kind: "website", root, template: TEMPLATE, fields, save, more, can }),
      ];
    },
  });
