// What a bucket is set to, read and written in S3's own documents.

import { compactJson } from "./json_text.js";
import { RequestError, send } from "./request.js";
import { address, XML_SPACE } from "./s3.js";
import { session } from "./state/session.js";

/** @typedef {{Version?: string, Id?: string, Statement: Statement[]}} Policy */
/** @typedef {Record<string, any> & {Sid?: string, Effect: string}} Statement */
/** @typedef {{bytes: number | null, objects: number | null}} Quota */
/** @typedef {Record<"origins" | "methods" | "headers" | "exposed", string[]> & {id: string, seconds: string}} CorsRule */

const POLICY_BYTES_MAX = 20 * 1024;
/** Any other error, such as a proxy's 404, says nothing about the setting. */
const NOT_CONFIGURED = ["NoSuchCORSConfiguration", "NoSuchPublicAccessBlockConfiguration"];
/** @type {Record<string, string>} */
const NEEDS = { cors: "s3:GetBucketCORS", quota: "objstore:GetBucketQuota", publicAccessBlock: "s3:GetBucketPublicAccessBlock" };

/**
 * Return the server's settings for buckets without their own configuration. An older node does not report them.
 *
 * @returns {{version?: string, default_cors_origins?: string[], has_auto_encryption?: boolean}}
 */
export const serverDefaults = () => session.get()?.server ?? {};

/**
 * @param {string} bucket
 * @param {string} name
 */
const place = (bucket, name) => address(bucket, "", { [name]: "" });

/**
 * Read a setting; undefined where there is none.
 *
 * @param {string} bucket
 * @param {string} name
 * @param {AbortSignal} [signal]
 */
async function read(bucket, name, signal) {
  try {
    return await send({ method: "GET", path: place(bucket, name), needs: NEEDS[name], signal });
  } catch (error) {
    if (error instanceof RequestError && NOT_CONFIGURED.includes(error.code)) return undefined;
    throw error;
  }
}

/**
 * @param {string} bucket
 * @param {"Enabled" | "Suspended"} status
 */
export const writeVersioning = (bucket, status) =>
  send({
    method: "PUT",
    path: place(bucket, "versioning"),
    body: `<VersioningConfiguration xmlns="${XML_SPACE}"><Status>${status}</Status></VersioningConfiguration>`,
  });

/**
 * Store a policy as it was typed. Whitespace is dropped only if the text would otherwise exceed the size limit.
 *
 * @param {string} bucket
 * @param {string} text an empty text deletes the policy
 */
export function writePolicy(bucket, text) {
  const path = place(bucket, "policy");
  if (!text.trim()) return send({ method: "DELETE", path });
  const body = new Blob([text]).size > POLICY_BYTES_MAX ? compactJson(text) : text.trim();
  return send({ method: "PUT", path, body, headers: { "Content-Type": "application/json" } });
}

/**
 * Turn on `IgnorePublicAcls`, which disables the public grants of the bucket ACL and of every object ACL. The other switches
 * of the public access block keep their values.
 *
 * @param {string} bucket
 */
export async function ignorePublicAcls(bucket) {
  const xml = (await read(bucket, "publicAccessBlock"))?.responseXML;
  const kept = ["BlockPublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"].filter(
    (name) => xml?.getElementsByTagName(name)[0]?.textContent === "true",
  );
  const switches = ["IgnorePublicAcls", ...kept].map((name) => `<${name}>true</${name}>`).join("");
  const body = `<PublicAccessBlockConfiguration xmlns="${XML_SPACE}">${switches}</PublicAccessBlockConfiguration>`;
  return send({ method: "PUT", path: place(bucket, "publicAccessBlock"), body });
}

/**
 * @param {string} bucket
 * @param {AbortSignal} signal
 * @returns {Promise<Quota>}
 */
export async function readQuota(bucket, signal) {
  const xml = (await read(bucket, "quota", signal))?.responseXML;
  const limit = (/** @type {string} */ name) => {
    const text = xml?.getElementsByTagName(name)[0]?.textContent;
    return text ? Number(text) : null;
  };
  return { bytes: limit("Bytes"), objects: limit("Objects") };
}

/**
 * @param {string} bucket
 * @param {Quota} quota
 */
export function writeQuota(bucket, { bytes, objects }) {
  const limits = [bytes !== null && `<Bytes>${bytes}</Bytes>`, objects !== null && `<Objects>${objects}</Objects>`];
  const body = `<QuotaConfiguration>${limits.filter(Boolean).join("")}</QuotaConfiguration>`;
  return send({ method: "PUT", path: place(bucket, "quota"), body });
}

const CORS = /** @type {const} */ ([
  ["origins", "AllowedOrigin"],
  ["methods", "AllowedMethod"],
  ["headers", "AllowedHeader"],
  ["exposed", "ExposeHeader"],
]);

/**
 * @param {string} bucket
 * @param {AbortSignal} signal
 * @returns {Promise<CorsRule[]>}
 */
export async function readCors(bucket, signal) {
  const xml = (await read(bucket, "cors", signal))?.responseXML;
  return [...(xml?.getElementsByTagName("CORSRule") ?? [])].map((rule) => {
    const texts = (/** @type {string} */ name) => [...rule.getElementsByTagName(name)].map((node) => node.textContent ?? "");
    const lists = Object.fromEntries(CORS.map(([name, element]) => [name, texts(element)]));
    return /** @type {CorsRule} */ ({ ...lists, id: texts("ID")[0] ?? "", seconds: texts("MaxAgeSeconds")[0] ?? "" });
  });
}

/**
 * @param {string} bucket
 * @param {CorsRule[]} rules
 */
export function writeCors(bucket, rules) {
  if (!rules.length) return send({ method: "DELETE", path: place(bucket, "cors") });
  const xml = document.implementation.createDocument(XML_SPACE, "CORSConfiguration");
  const add = (/** @type {Element} */ parent, /** @type {string} */ name, /** @type {string} */ text = "") => {
    const element = xml.createElementNS(XML_SPACE, name);
    element.textContent = text;
    parent.append(element);
    return element;
  };
  for (const rule of rules) {
    const element = add(xml.documentElement, "CORSRule");
    if (rule.id) add(element, "ID", rule.id);
    for (const [name, tag] of CORS) for (const value of rule[name]) add(element, tag, value);
    if (rule.seconds) add(element, "MaxAgeSeconds", rule.seconds);
  }
  return send({ method: "PUT", path: place(bucket, "cors"), body: new XMLSerializer().serializeToString(xml) });
}
