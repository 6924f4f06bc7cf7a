// A line chart over time, with a value axis and a text summary.

import { formatFullTime, formatTime } from "../format.js";
import { h, useState } from "../preact.js";

const WIDTH = 640;
const HEIGHT = 160;
const INTERVALS_MAX = 4;

/** @typedef {{at: Date, value: number}} Sample */

/**
 * Return round axis values from 0 to at least `max`. Byte values step by a power of two, others by 1, 2 or 5 times a power of 10.
 *
 * @param {number} max
 * @param {boolean} isBytes
 */
export function axisTicks(max, isBytes) {
  if (!(max > 0)) return [0];
  const least = max / INTERVALS_MAX;
  const power = 10 ** Math.floor(Math.log10(least));
  const step = isBytes
    ? 2 ** Math.max(0, Math.ceil(Math.log2(least)))
    : power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  return Array.from({ length: Math.ceil(max / step) + 1 }, (_, index) => index * step);
}

/**
 * Return the SVG path through the samples. It has a gap wherever samples are missing.
 *
 * @param {Sample[]} samples at least two
 * @param {number} top
 * @param {number} step_ms
 */
function pathThrough(samples, top, step_ms) {
  const [begin, end] = [samples[0].at.getTime(), samples[samples.length - 1].at.getTime()];
  let before = Number.NEGATIVE_INFINITY;
  return samples
    .map(({ at, value }) => {
      const time = at.getTime();
      const x = end > begin ? ((time - begin) / (end - begin)) * WIDTH : WIDTH;
      const isFirst = time - before > 1.5 * step_ms;
      before = time;
      return `${isFirst ? "M" : "L"}${x.toFixed(1)} ${(HEIGHT * (1 - value / top)).toFixed(1)}`;
    })
    .join("");
}

/**
 * Return the index of the sample closest to the pointer.
 *
 * @param {Sample[]} samples
 * @param {PointerEvent} event
 */
function sampleAt(samples, event) {
  const box = /** @type {Element} */ (event.currentTarget).getBoundingClientRect();
  const times = samples.map(({ at }) => at.getTime());
  const time = times[0] + ((event.clientX - box.left) / box.width) * (times[times.length - 1] - times[0]);
  const distances = times.map((one) => Math.abs(one - time));
  return distances.indexOf(Math.min(...distances));
}

/**
 * @param {{title: string, lines: {name: string, samples: Sample[]}[], format: (value: number) => string, step_s: number,
 *   summary: string, isBytes?: boolean}} props
 */
export function Chart({ title, lines, format, step_s, summary, isBytes = false }) {
  const [at, setAt] = useState(-1);
  const ticks = axisTicks(Math.max(...lines.flatMap(({ samples }) => samples.map(({ value }) => value))), isBytes);
  const top = ticks[ticks.length - 1] || 1;
  const [{ samples }] = lines;
  const pointed = samples[at] && [
    formatTime(samples[at].at),
    ...lines.map((line) => `${line.name} ${format(line.samples[at].value)}`),
  ];
  const ends = [samples[0].at, samples[samples.length - 1].at];
  return h(
    "figure",
    { class: "chart" },
    h("figcaption", null, h("h2", null, title), h("p", { class: "quiet" }, pointed ? pointed.join(" · ") : summary)),
    h(
      "ul",
      { class: "legend" },
      lines.length > 1 && lines.map((line, number) => h("li", { class: `legend-${number}`, key: line.name }, line.name)),
    ),
    h(
      "div",
      { class: "chart-axis quiet", "aria-hidden": "true" },
      ticks.map((tick) => h("span", { key: tick }, format(tick))),
    ),
    h(
      "svg",
      {
        viewBox: `0 0 ${WIDTH} ${HEIGHT}`,
        preserveAspectRatio: "none",
        role: "img",
        "aria-label": `${title}: ${summary}`,
        onPointerMove: (/** @type {PointerEvent} */ event) => setAt(sampleAt(samples, event)),
        onPointerLeave: () => setAt(-1),
      },
      h("path", { class: "grid", d: ticks.map((tick) => `M0 ${HEIGHT * (1 - tick / top)}H${WIDTH}`).join("") }),
      lines.map((line, number) =>
        h("path", { class: `line line-${number}`, d: pathThrough(line.samples, top, step_s * 1000), key: line.name }),
      ),
    ),
    h(
      "p",
      { class: "chart-ends quiet" },
      ends.map((time) => h("span", { title: formatFullTime(time) }, formatTime(time))),
    ),
  );
}
