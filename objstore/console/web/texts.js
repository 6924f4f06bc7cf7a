// The words of the page, in the language of the reader.

import { createStore, useStore } from "./state/store.js";

/** @typedef {keyof typeof import("./texts/en.json") | keyof typeof import("./texts/en.pages.json")} TextKey */
/** @typedef {Record<string, string | number>} Values */

/** Languages by the name that their readers give them. */
export const LANGUAGES = { en: "English", "zh-CN": "简体中文" };
const REMEMBERED = "objstore.language";

/** @type {Record<string, string>} */
let texts = {};
export const language = createStore("en");

/** The language as the reader's country writes it: British dates are not American ones. */
export const locale = () => navigator.languages.find((name) => name.startsWith(`${language.get()}-`)) ?? language.get();

/**
 * Return a function that makes formatters and keeps them: to make one costs more than the row of a table that it is for.
 *
 * @template Shape
 * @template Formatter
 * @param {(locale: string, shape: Shape) => Formatter} make
 */
function kept(make) {
  /** @type {Map<string, Formatter>} */
  const made = new Map();
  return (/** @type {Shape} */ shape) => {
    const name = `${language.get()} ${JSON.stringify(shape)}`;
    const formatter = made.get(name) ?? make(locale(), shape);
    made.set(name, formatter);
    return formatter;
  };
}

export const numberFormat = kept((name, /** @type {Intl.NumberFormatOptions} */ shape) => new Intl.NumberFormat(name, shape));
export const timeFormat = kept((name, /** @type {Intl.DateTimeFormatOptions} */ shape) => new Intl.DateTimeFormat(name, shape));

/** The language that was chosen, or the first of the browser's that there is. */
function preferred() {
  const wanted = [localStorage.getItem(REMEMBERED) ?? "", ...navigator.languages];
  const known = Object.keys(LANGUAGES);
  const found = wanted.flatMap((name) => known.filter((one) => one === name || one.slice(0, 2) === name.slice(0, 2)));
  return found[0] ?? "en";
}

/** @param {string} name */
const load = async (name) => (await fetch(new URL(`./texts/${name}.json`, import.meta.url))).json();

let hasPageTexts = false;

/** Load the texts that the first page does not need. */
export async function loadPageTexts() {
  if (hasPageTexts) return;
  const chosen = language.get();
  const more = await load(`${chosen}.pages`);
  if (chosen !== language.get()) return loadPageTexts();
  texts = { ...texts, ...more };
  hasPageTexts = true;
}

/**
 * Load the texts of a language and show them.
 *
 * @param {string} [name] remembered, where it is given
 */
export async function speak(name) {
  const chosen = name ?? preferred();
  const core = await load(chosen);
  texts = hasPageTexts ? { ...core, ...(await load(`${chosen}.pages`)) } : core;
  if (name) localStorage.setItem(REMEMBERED, name);
  document.documentElement.lang = chosen;
  language.set(chosen);
}

/**
 * @param {string} key
 * @returns {key is TextKey}
 */
export const hasText = (key) => key in texts;

export const useLanguage = () => useStore(language);

/**
 * Return a text. `{name}` stands for a value, `{count|object|objects}` for the word that fits the number.
 *
 * @param {TextKey} key
 * @param {Values} [values]
 * @returns {string}
 */
export function t(key, values = {}) {
  const text = texts[key] ?? key;
  return text.replace(/\{(\w+)(?:\|([^|}]*)\|([^}]*))?\}/g, (_, name, one, other) => {
    const value = values[name] ?? "";
    if (other !== undefined) return new Intl.PluralRules(language.get()).select(Number(value)) === "one" ? one : other;
    return typeof value === "number" ? numberFormat({}).format(value) : value;
  });
}

/**
 * Return the text of a key that the server chose, or a fallback if there is none.
 *
 * @param {string} key
 * @param {string} fallback
 */
export const textOr = (key, fallback) => texts[key] ?? fallback;

const SAID = "said.";

/**
 * Return what the server says of itself in the language of the reader, where that has a text for it: drives and nodes have
 * sentences, which the log has, too, and no codes.
 *
 * @param {string} sentences
 */
export const said = (sentences) => sentences.split("; ").map(translated).join("; ");

/**
 * @param {string} sentence
 * @returns {string}
 */
function translated(sentence) {
  const [, plain, detail = ""] = /** @type {RegExpMatchArray} */ (sentence.match(/^(.*?)( \(\w+=.*\))?$/s));
  for (const key of Object.keys(texts).filter((one) => one.startsWith(SAID))) {
    const pattern = key.slice(SAID.length).replace(/[.*+?^$()|[\]\\]/g, "\\$&");
    const found = plain.match(new RegExp(`^${pattern.replace(/\{(\w+)\}/g, "(?<$1>.+)")}$`, "s"));
    if (!found) continue;
    // A sentence can contain another message, or a list of them.
    const values = Object.entries(found.groups ?? {}).map(([name, text]) => [name, text.split(", ").map(translated).join(", ")]);
    return t(/** @type {TextKey} */ (key), Object.fromEntries(values)) + detail;
  }
  return sentence;
}
