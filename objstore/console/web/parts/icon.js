// The drawings of the console: strokes on a grid of 20, in the colour of the text beside them.

import { h } from "../preact.js";

const DRAWINGS = {
  activity: "M2.5 10h3l2.5-6 4 12 2.5-6h3",
  archive: "M3 4h14v3.5H3zM4.5 7.5v9h11v-9M8.5 10.5h3",
  audio: "M8 14.5v-10l8-1.5v10M8 14.5a2 2 0 1 1-4 0 2 2 0 0 1 4 0zM16 13a2 2 0 1 1-4 0 2 2 0 0 1 4 0z",
  bucket: "M3.5 5c0 3.3 13 3.3 13 0s-13-3.3-13 0v10c0 3.3 13 3.3 13 0V5M3.5 10c0 3.3 13 3.3 13 0",
  camera: "M2.5 6.5h3.5l1.5-2.5h5L14 6.5h3.5v9.5h-15zM10 8.3a2.6 2.6 0 1 0 0 5.2 2.6 2.6 0 0 0 0-5.2z",
  check: "M4 10.5l4 4 8-9",
  chevron: "M7.5 4.5l5.5 5.5-5.5 5.5",
  clock: "M10 3a7 7 0 1 0 0 14 7 7 0 0 0 0-14zM10 6v4l2.8 1.8",
  close: "M5 5l10 10M15 5L5 15",
  cluster: "M3.5 3.5h13v5h-13zM3.5 11.5h13v5h-13zM6.5 6h.01M6.5 14h.01",
  code: "M7 6l-4 4 4 4M13 6l4 4-4 4",
  copy: "M7.5 7.5h9v9h-9zM4.5 12.5h-1v-9h9v1",
  deny: "M10 3a7 7 0 1 0 0 14 7 7 0 0 0 0-14zM5.2 5.2l9.6 9.6",
  download: "M10 3.5v9M6 9l4 4 4-4M3.5 16.5h13",
  file: "M5 2.5h6.5L15.5 6.5v11h-10.5zM11.5 2.5v4h4",
  folder: "M2.5 5.5a1 1 0 0 1 1-1h4l2 2h7a1 1 0 0 1 1 1v7.5a1 1 0 0 1-1 1h-13a1 1 0 0 1-1-1z",
  folderPlus: "M2.5 5.5a1 1 0 0 1 1-1h4l2 2h7a1 1 0 0 1 1 1v7.5a1 1 0 0 1-1 1h-13a1 1 0 0 1-1-1zM10 8.7v4.6M7.7 11h4.6",
  home: "M3.5 9L10 3.5 16.5 9v7.5H12V12H8v4.5H3.5z",
  image: "M3 4h14v12H3zM3 13.5l4-4 4.5 4.5 2-2 3.5 3M13 7.5h.01",
  info: "M10 3a7 7 0 1 0 0 14 7 7 0 0 0 0-14zM10 9.5v4M10 6.5h.01",
  key: "M7 9.5a3.5 3.5 0 1 0 0 7 3.5 3.5 0 0 0 0-7zM9.5 10.5l6.5-6.5M13 7l2.5 2.5",
  link: "M8.5 11.5l3-3M9.5 6l1.5-1.5a3.2 3.2 0 0 1 4.5 4.5L14 10.5M10.5 14L9 15.5a3.2 3.2 0 0 1-4.5-4.5L6 9.5",
  lock: "M4.5 9h11v7.5h-11zM7 9V6.5a3 3 0 0 1 6 0V9M10 12v1.5",
  menu: "M3.5 6h13M3.5 10h13M3.5 14h13",
  metrics: "M3.5 3.5v13h13M6.5 12.5l3-3.5 2.5 2 4-5",
  more: "M4.6 10h.8M9.6 10h.8M14.6 10h.8",
  pause: "M7 5v10M13 5v10",
  play: "M6.5 4.5l9 5.5-9 5.5z",
  plus: "M10 4v12M4 10h12",
  policy: "M10 2.5l6 2.2v4.8c0 3.6-2.5 6.3-6 8-3.5-1.7-6-4.4-6-8V4.7zM7.5 10l2 2 3.2-3.7",
  restore: "M4 4v4h4M4.5 8a6.3 6.3 0 1 1-.7 4",
  retry: "M16 4v4h-4M15.5 8a6.3 6.3 0 1 0 .7 4",
  search: "M9 3.5a5.5 5.5 0 1 0 0 11 5.5 5.5 0 0 0 0-11zM13 13l4 4",
  send: "M17 3L3 8.5l5.5 3 3 5.5zM17 3l-8.5 8.5",
  settings: "M3.5 6h7M14.5 6h2M12.5 4v4M3.5 14h2M9.5 14h7M7.5 12v4",
  trash: "M3.5 5.5h13M8 5.5v-2h4v2M5.5 5.5l.8 11h7.4l.8-11M8.5 8.5v5M11.5 8.5v5",
  sort: "M4 5.5h12M4 10h8M4 14.5h4",
  table: "M3 4h14v12H3zM3 8h14M3 12h14M8 8v8",
  text: "M5 2.5h6.5L15.5 6.5v11h-10.5zM7.5 10h5M7.5 13.5h5",
  transfers: "M6.5 16.5v-12M3.5 7.5l3-3 3 3M13.5 3.5v12M10.5 12.5l3 3 3-3",
  upload: "M10 13V4M6 7.5l4-4 4 4M3.5 16.5h13",
  user: "M10 3.5a3 3 0 1 0 0 6 3 3 0 0 0 0-6zM4 16.5c.6-3 3-4.5 6-4.5s5.4 1.5 6 4.5",
  users:
    "M7.5 4a2.7 2.7 0 1 0 0 5.4A2.7 2.7 0 0 0 7.5 4zM2.5 15.5c.5-5 9.5-5 10 0M13 4.3a2.7 2.7 0 0 1 0 5M15 12c1.6.6 2.3 2 2.5 4",
  video: "M3 4.5h14v11H3zM8.5 7.5l4 2.5-4 2.5z",
  warning: "M10 3.5l7.5 13h-15zM10 8.5v3.5M10 14.3h.01",
};

/** @typedef {keyof typeof DRAWINGS} IconName */

/** @param {{name: IconName, class?: string}} props */
export function Icon({ name, class: extra = "" }) {
  return h(
    "svg",
    { class: `icon ${extra}`, viewBox: "0 0 20 20", "aria-hidden": "true", focusable: "false" },
    h("path", { d: DRAWINGS[name] }),
  );
}

/** The mark of objstore: a ring of arcs, one of which holds the key that is looked for. */
export function Mark() {
  const arc = (/** @type {number} */ at, /** @type {string} */ kind) =>
    h("circle", { class: kind, cx: 12, cy: 12, r: 8, pathLength: 100, "stroke-dasharray": "19 81", "stroke-dashoffset": -at });
  return h(
    "svg",
    { class: "mark", viewBox: "0 0 24 24", "aria-hidden": "true", focusable: "false" },
    [3, 28, 53].map((at) => arc(at, "mark-arc")),
    arc(78, "mark-key"),
  );
}
