// Throughput and latency over time. Pointing at one chart shows the figures of that moment in all of them.

/** @import { Sample } from "../types.js" */
/** @import { Timeline } from "./timeline.js" */
/** @typedef {ReturnType<typeof stretches>} Line */
/**
 * @typedef {{ value: string, label: string, note: string }} Caption
 * @typedef {Caption & { main: Line, second: Line, top: number, unit: typeof latency }} Chart
 */
import { html, useState } from "../vendor/preact.js";
import { clock, duration, latency, number } from "../lib/format.js";
import { stretches } from "./timeline.js";

/** @param {number[]} values */
const mean = (...values) => values.reduce((sum, value) => sum + value) / values.length;

/** A round number for the top of a chart. @param {number} highest */
function ceiling(highest) {
  const power = 10 ** Math.floor(Math.log10(Math.max(highest, 10)));
  return power * ([1, 1.5, 2, 3, 4, 6, 8].find((factor) => factor * power >= highest) ?? 10);
}

/** Cuts off rare peaks: one fail-over would otherwise flatten the rest of the line. @param {Line} line */
function usualHighest(line) {
  const values = line.flat().map(({ value }) => value).sort((one, other) => other - one);
  return Math.min(values[0] ?? 0, 2 * (values[Math.floor(values.length / 5)] ?? 0));
}

/** @param {"write" | "read"} kind @param {Timeline} timeline @param {Sample} [shown] @returns {Chart[]} */
function chartsOf(kind, timeline, shown) {
  const rate = /** @type {const} */ (`${kind}s_per_second`);
  const median = /** @type {const} */ (`${kind}_p50_us`);
  const tail = /** @type {const} */ (`${kind}_p99_us`);
  const idle = shown?.[median] == null;
  const peak = Math.max(0, ...timeline.samples.map((sample) => sample[rate]));
  const slowest = stretches(timeline, (sample) => sample[tail], Math.max);
  return [
    {
      value: number(shown?.[rate]),
      label: `${kind}${shown?.[rate] === 1 ? "" : "s"} a second`,
      note: peak ? `${number(peak)} at the peak` : "",
      unit: number,
      main: stretches(timeline, (sample) => sample[rate], mean),
      second: [],
      top: ceiling(peak),
    },
    {
      value: latency(shown?.[median]),
      label: idle ? `${kind} latency` : `half of the ${kind}s are faster`,
      note: idle ? `no ${kind}s in this second` : `99% are within ${latency(shown?.[tail])} (dotted)`,
      unit: latency,
      main: stretches(timeline, (sample) => sample[median], mean),
      second: slowest,
      top: ceiling(usualHighest(slowest)),
    },
  ];
}

/** @param {Chart} chart @param {Timeline} timeline @param {Sample | undefined} pointed */
function plot({ note, unit, main, second, top }, { x, span, changes }, pointed) {
  const isCut = second.flat().some(({ value }) => value > top);
  const y = (/** @type {number} */ value) => Math.max(0, 100 - (100 * value) / top).toFixed(1);
  const points = (/** @type {Line[number]} */ stretch) => stretch.map(({ x, value }) => `${x.toFixed(2)} ${y(value)}`);
  // "h0" makes a dot of a single point.
  const stroke = (/** @type {Line} */ line) => line.map((stretch) => `M${points(stretch)}h0`).join("");
  const takeOvers = changes.filter(({ from }) => from !== undefined);
  const last = takeOvers.at(-1);
  const mark = pointed
    ? { at: x(pointed.time_ms), text: clock(pointed.time_ms), style: "" }
    : last && { at: x(last.time), text: `${last.replica} took over`, style: "brass" };
  return html`
    <p class="axis"><span>${note}</span><span>${isCut && "≥ "}${main.length > 0 && unit(top)}</span></p>
    <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
      <path class="grid" d="M0 0H100M0 50H100M0 100H100" />
      <path class="area" d=${main.map((stretch) => `M${points(stretch)}V100H${stretch[0]?.x}Z`).join("")} />
      <path class="second" d=${stroke(second)} />
      <path class="main" d=${stroke(main)} />
      <path class="take-over" d=${takeOvers.map(({ time }) => `M${x(time)} 0V100`).join("")} />
      ${pointed && html`<path class="pointer" d="M${x(pointed.time_ms)} 0V100" />`}
    </svg>
    <p class="axis">
      <span>${duration(span)} ago</span>
      ${mark && html`<b class=${mark.style} style=${{ "--at": `${mark.at}%` }}>${mark.text}</b>`}
      <span>now</span>
    </p>`;
}

/** @param {{ timeline: Timeline }} props */
export function Charts({ timeline }) {
  const [at, setAt] = useState(Infinity);
  const pointed = timeline.samples.find(({ time_ms }) => timeline.x(time_ms) >= at);
  const shown = pointed ?? timeline.samples.at(-1);

  /** @param {PointerEvent & { currentTarget: HTMLElement }} event */
  function point({ clientX, currentTarget }) {
    const { left, width } = currentTarget.getBoundingClientRect();
    setAt((100 * (clientX - left)) / width);
  }

  const failed = Math.ceil(shown?.failed_per_second ?? 0);
  return html`<div class="charts">
    ${[...chartsOf("write", timeline, shown), ...chartsOf("read", timeline, shown)].map((chart) => html`
      <figure onPointerMove=${point} onPointerLeave=${() => setAt(Infinity)}>
        <figcaption><b>${chart.value}</b> ${chart.label}</figcaption>
        ${plot(chart, timeline, pointed)}
      </figure>`)}
    </div>
    <p class="failed state-text warn">${failed > 0 && `Failed requests: ${number(failed)} a second`}</p>`;
}
