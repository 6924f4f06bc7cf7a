// What one does here, as a line for a terminal: for scripts, and for whoever wants to know what a click means.

import { copy } from "./parts/clipboard.js";
import { session } from "./state/session.js";
import { t } from "./texts.js";

/** Control and format characters would act on the terminal that a command is pasted into. */
const UNPRINTABLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/** @param {string} character */
const byteEscapes = (character) => encodeURIComponent(character).replaceAll("%", "\\x");

/**
 * Quote a word for a shell. A word with unprintable characters uses `$'...'`, which bash and zsh understand.
 *
 * @param {string} word
 */
export function shellWord(word) {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (word.search(UNPRINTABLE) < 0) return `'${word.replaceAll("'", "'\\''")}'`;
  return `$'${word.replace(/['\\]/g, "\\$&").replace(UNPRINTABLE, byteEscapes)}'`;
}

/** @param {string[]} words */
const aws = (...words) => ["aws", "--endpoint-url", session.get()?.server.s3_url ?? "", ...words].map(shellWord).join(" ");

/**
 * @param {string} bucket
 * @param {string} [key]
 */
export const s3Uri = (bucket, key = "") => `s3://${bucket}/${key}`;

/**
 * Return the menu item that copies the S3 URI of a bucket, a folder or an object.
 *
 * @param {string} bucket
 * @param {string} [key]
 * @returns {import("./parts/menu.js").Action}
 */
export const copyUri = (bucket, key) => ({ text: t("copy-uri"), icon: "copy", run: () => void copy(s3Uri(bucket, key)) });

/**
 * Return the command that downloads an object or a folder.
 *
 * @param {string} bucket
 * @param {string} key
 * @param {boolean} [isFolder]
 */
export function downloadCommand(bucket, key, isFolder = key.endsWith("/")) {
  const name = key.split("/").findLast((part) => !["", ".", ".."].includes(part)) ?? "objects";
  const file = name.startsWith("-") ? `./${name}` : name;
  if (!isFolder && key.endsWith("/")) return aws("s3api", "get-object", "--bucket", bucket, "--key", key, file);
  return aws("s3", "cp", ...(isFolder ? ["--recursive"] : []), s3Uri(bucket, key), file);
}

/**
 * Return the command that makes a bucket.
 *
 * @param {string} bucket
 * @param {boolean} hasLock
 */
export const createBucketCommand = (bucket, hasLock) =>
  hasLock
    ? aws("s3api", "create-bucket", "--bucket", bucket, "--object-lock-enabled-for-bucket")
    : aws("s3", "mb", `s3://${bucket}`);

/**
 * @param {string} bucket
 * @param {"Enabled" | "Suspended"} status
 */
export const versioningCommand = (bucket, status) =>
  aws("s3api", "put-bucket-versioning", "--bucket", bucket, "--versioning-configuration", `Status=${status}`);

/**
 * Return what a toast or a menu offers beside an action.
 *
 * @param {string} command
 */
export const copyCommand = (command) => ({ label: t("copy-command"), run: () => void copy(command) });
