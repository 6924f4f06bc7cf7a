// What every page has: a heading with its actions, grey rows while it loads, and words where there is nothing.

import { h, useEffect, useState } from "../preact.js";
import { t } from "../texts.js";
import { Failure } from "./failure.js";
import { Icon } from "./icon.js";

/** @typedef {import("../preact.js").ComponentChildren} Children */

const PATIENCE_MS = 300;

/** @param {{title: Children, name: string, about?: Children, children?: Children}} props */
export function Heading({ title, name, about, children }) {
  useEffect(() => {
    document.title = `${name} · objstore`;
  }, [name]);
  return h(
    "header",
    { class: "heading" },
    h("div", null, h("h1", { tabIndex: -1 }, title), about && h("p", { class: "quiet" }, about)),
    children && h("div", { class: "actions" }, children),
  );
}

/** Grey rows, after a moment: most answers are there before anybody would see them. */
export function Waiting() {
  const [isLong, setLong] = useState(false);
  useEffect(() => {
    const timer = setTimeout(setLong, PATIENCE_MS, true);
    return () => clearTimeout(timer);
  }, []);
  return h(
    "div",
    { class: "skeleton", "aria-busy": "true" },
    isLong && [
      h("p", { class: "unseen", role: "status" }, t("loading")),
      [62, 48, 71, 40].map((width) => h("span", { key: width, style: { width: `${width}%` } })),
    ],
  );
}

/** @param {{icon: import("./icon.js").IconName, title: string, children?: Children}} props */
export const Empty = ({ icon, title, children }) =>
  h("div", { class: "empty" }, h(Icon, { name: icon }), h("h2", null, title), children);

/**
 * Show what was loaded, or what there is instead of it.
 *
 * @template T
 * @param {import("../state/loading.js").Loaded<T>} loaded
 * @param {(data: T) => Children} draw
 */
export const showLoaded = ({ data, error, at, isLoading, reload }, draw) =>
  h(
    "div",
    { class: "shown", "aria-busy": isLoading },
    error && h(Failure, { error, retry: () => void reload(), at }),
    data === undefined ? !error && h(Waiting, null) : draw(data),
  );

/**
 * Like `showLoaded`, for settings that can be edited. After a failed load the old value is hidden, so it cannot be saved back.
 *
 * @template T
 * @param {import("../state/loading.js").Loaded<T>} loaded
 * @param {(data: T) => Children} draw
 */
export const showCurrent = (loaded, draw) =>
  showLoaded(loaded.error ? { ...loaded, data: undefined, at: undefined } : loaded, draw);
