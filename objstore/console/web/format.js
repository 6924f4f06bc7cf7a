// Numbers, dates and names, as people read them.

import { numberFormat, timeFormat } from "./texts.js";

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
const DAY_MS = 86_400_000;

/**
 * Format a size in binary units, as the CLI does: 999 B, 1.2 MiB, 34 GiB.
 *
 * @param {number} bytes
 */
export function formatBytes(bytes) {
  let unit = 0;
  let value = bytes;
  while (value >= 1023.5 && unit < UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  const digits = unit > 0 && value < 9.95 ? 1 : 0;
  return `${numberFormat({ maximumFractionDigits: digits }).format(value)} ${UNITS[unit]}`;
}

/** @param {number} value */
export const formatNumber = (value) => numberFormat({}).format(value);

/**
 * Return a time: with the hour where it is recent, else the day.
 *
 * @param {Date} time
 * @param {Date} [now]
 */
export function formatTime(time, now = new Date()) {
  const isRecent = now.getTime() - time.getTime() < DAY_MS && now.getDate() === time.getDate();
  const shape = isRecent ? { timeStyle: /** @type {const} */ ("short") } : { dateStyle: /** @type {const} */ ("medium") };
  return timeFormat(shape).format(time);
}

/** @param {Date} time */
export const formatFullTime = (time) => timeFormat({ dateStyle: "full", timeStyle: "medium" }).format(time);

/**
 * Format a time with its time zone, for moments at which data is released or deleted.
 *
 * @param {Date} time
 */
export const formatDeadline = (time) => timeFormat({ dateStyle: "long", timeStyle: "long" }).format(time);

/**
 * Return the value of a `datetime-local` field.
 *
 * @param {Date} time
 */
export const formatTimeField = (time) => new Date(time.getTime() - time.getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

/**
 * Return a duration in its two largest units: `2 min 5 s`.
 *
 * @param {number} seconds
 */
export function formatDuration(seconds) {
  const parts = /** @type {const} */ ([
    ["day", 86_400],
    ["hour", 3600],
    ["minute", 60],
    ["second", 1],
  ]);
  const shown = [];
  let left = Math.max(1, Math.round(seconds));
  for (const [unit, length] of parts) {
    const count = Math.floor(left / length);
    left -= count * length;
    if (count) shown.push(numberFormat({ style: "unit", unit, unitDisplay: "short" }).format(count));
  }
  return shown.slice(0, 2).join(" ");
}

// Control characters, marks of direction, zero-width characters and lone surrogates: what can make a name look like another one.
const HIDDEN =
  /[\u0000-\u001f\u007f-\u009f\u00ad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]|\p{Cs}/gu;

// Spaces that nobody sees: ` minio` is another folder than `minio`.
const OUTER_SPACES = /^ +| +(?=\/?$)/g;

/**
 * Return a name with everything visible that hides in it: `a\u202Egpj.exe`, `␣minio`.
 *
 * @param {string} name
 */
export const visible = (name) =>
  name
    .replace(HIDDEN, (character) => `\\u${character.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}`)
    .replace(OUTER_SPACES, (spaces) => "␣".repeat(spaces.length));

/**
 * Return a name for use within a sentence, whose direction it cannot change.
 *
 * @param {string} name
 */
export const quoted = (name) => `\u2068${visible(name)}\u2069`;

/**
 * Return the last part of a key, with the slash of a folder.
 *
 * @param {string} key
 */
export const baseName = (key) => (key === "/" ? key : key.slice(key.lastIndexOf("/", key.length - 2) + 1));
