// Throughput and latency over time. Pointing at one chart shows the figures of that moment in all of them.

/** @import { Sample } from "../types.js" */
/** @import { Timeline } from "./timeline.js" */
/** @typedef {ReturnType<typeof stretches>} Line */
/**
 * @typedef {{ lead?: string, value: string, label: string, note: string }} Caption
 * @typedef {{ label: string, share: (value: number) => number }} Scale
 * @typedef {Caption & { main: Line, second: Line, scale: Scale }} Chart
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

/**
 * A logarithmic scale that holds all values. On a linear one, a fail-over would flatten the rest of the line.
 * @param {Line} line @returns {Scale}
 */
function latencyScale(line) {
  const values = line.flat().map(({ value }) => Math.max(value, 1));
  if (values.length === 0) return { label: "", share: () => 0 };
  const bottom = 10 ** Math.floor(Math.log10(Math.min(...values)));
  const top = ceiling(Math.max(10 * bottom, ...values));
  const share = (/** @type {number} */ value) => Math.log(Math.max(value / bottom, 1)) / Math.log(top / bottom);
  return { label: `${latency(bottom)} to ${latency(top)}, log`, share };
}

/** @param {number} top @returns {Scale} */
const rateScale = (top) => ({ label: number(top), share: (value) => value / top });

/** @param {"write" | "read"} kind @param {Timeline} timeline @param {Sample} [shown] @returns {Chart[]} */
function chartsOf(kind, timeline, shown) {
  const rate = /** @type {const} */ (`${kind}s_per_second`);
  const median = /** @type {const} */ (`${kind}_p50_us`);
  const tail = /** @type {const} */ (`${kind}_p99_us`);
  const idle = shown?.[median] == null;
  const peak = Math.max(0, ...timeline.samples.map((sample) => sample[rate]));
  const usual = stretches(timeline, (sample) => sample[median], mean);
  const slowest = stretches(timeline, (sample) => sample[tail], Math.max);
  return [
    {
      value: number(shown?.[rate]),
      label: `${kind}${shown?.[rate] === 1 ? "" : "s"} a second`,
      note: peak ? `${number(peak)} at the peak` : "",
      main: stretches(timeline, (sample) => sample[rate], mean),
      second: [],
      scale: rateScale(ceiling(peak)),
    },
    {
      lead: idle ? "" : "median ",
      value: latency(shown?.[median]),
      label: idle ? `${kind} latency` : `for ${kind}s`,
      note: idle ? `no ${kind}s in this second` : `99% within ${latency(shown?.[tail])} (dotted)`,
      main: usual,
      second: slowest,
      scale: latencyScale([...usual, ...slowest]),
    },
  ];
}

/** @param {Chart} chart @param {Timeline} timeline @param {Sample | undefined} pointed */
function plot({ note, main, second, scale }, { x, span, changes }, pointed) {
  const y = (/** @type {number} */ value) => (100 - 100 * scale.share(value)).toFixed(1);
  const points = (/** @type {Line[number]} */ stretch) => stretch.map(({ x, value }) => `${x.toFixed(2)} ${y(value)}`);
  // "h0" makes a dot of a single point.
  const stroke = (/** @type {Line} */ line) => line.map((stretch) => `M${points(stretch)}h0`).join("");
  const takeOvers = changes.filter(({ from }) => from !== undefined);
  const last = takeOvers.at(-1);
  const mark = pointed
    ? { at: x(pointed.time_ms), text: clock(pointed.time_ms), style: "" }
    : last && { at: x(last.time), text: `${last.replica} took over`, style: "brass" };
  return html`
    <p class="axis"><span>${note}</span><span>${main.length > 0 && scale.label}</span></p>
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
        <figcaption>${chart.lead}<b>${chart.value}</b> ${chart.label}</figcaption>
        ${plot(chart, timeline, pointed)}
      </figure>`)}
    </div>
    <p class="failed state-text warn">${failed > 0 && `Failed requests: ${number(failed)} a second`}</p>`;
}
