// Line charts over time, drawn by uPlot (in `vendor/`).

import { cssColor, h } from "./dom.js";
import { saveBlob } from "./image.js";
import UPlot from "./uPlot.min.js";

const HEIGHT = 130;
// The layout of the saved image, in CSS pixels.
const MARGIN = 16;
const HEADING_HEIGHT = 30;
const LEGEND_GAP = 18;

/** A chart with several lines over time in seconds. Dashed vertical lines mark leader changes. */
export class TimeChart {
  /**
   * @param {{label, color, fill?}[]} lines `color` is a custom property such as `--good`.
   * @param {AbortSignal} signal frees the chart.
   */
  constructor({ title, lines, unit = "" }, signal) {
    Object.assign(this, { title, lines, unit, marks: [], data: [[], ...lines.map(() => [])] });
    this.element = h("div", { class: "chart" }, h("h3", {}, title));
    this.plot = this.makePlot();
    const observer = new ResizeObserver(() => this.fit());
    observer.observe(this.element);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.plot.redraw(), { signal });
    signal.addEventListener("abort", () => {
      observer.disconnect();
      this.plot.destroy();
    });
  }

  add(t_s, values) {
    this.data[0].push(t_s);
    values.forEach((value, i) => this.data[i + 1].push(value ?? null));
    this.plot.setData(this.data);
  }

  mark(t_s, name) {
    this.marks.push({ t_s, name });
  }

  fit() {
    const width = this.element.clientWidth;
    if (width && width !== this.plot.width) this.plot.setSize({ width, height: HEIGHT });
  }

  makePlot() {
    // The colours are functions, because they change with the theme.
    const axis = { stroke: () => cssColor("--quiet"), grid: { stroke: () => cssColor("--line"), width: 1 }, ticks: { show: false }, font: "12px system-ui, sans-serif" };
    return new UPlot(
      {
        // `fit` sets the width once the chart is in the document.
        width: 0,
        height: HEIGHT,
        padding: [14, 18, 0, 0],
        cursor: { y: false, points: { size: 6 } },
        legend: { live: true },
        scales: { x: { time: false, range: (_, _min, max) => [0, Math.max(1, max ?? 0)] }, y: { range: (_, _min, max) => [0, Math.max(1, (max ?? 0) * 1.12)] } },
        series: [
          { label: "at", value: (_, t_s) => (t_s === null ? "–" : `${t_s.toFixed(1)} s`) },
          ...this.lines.map(({ label, color, fill }) => ({
            label,
            stroke: () => cssColor(color),
            fill: fill ? () => cssColor(color, 0.13) : undefined,
            width: 1.6,
            points: { show: false },
            value: (_, value) => (value === null || value === undefined ? "–" : `${value >= 100 ? Math.round(value) : value.toFixed(1)}${this.unit}`),
          })),
        ],
        axes: [
          { ...axis, size: 28, values: (_, ticks) => ticks.map((tick) => `${tick} s`) },
          { ...axis, size: 62, values: (_, ticks) => ticks.map((tick) => `${tick}${this.unit}`) },
        ],
        hooks: { draw: [(plot) => this.drawMarks(plot)] },
      },
      this.data,
      this.element,
    );
  }

  drawMarks(plot) {
    const { ctx, bbox } = plot;
    ctx.save();
    ctx.strokeStyle = cssColor("--accent");
    ctx.fillStyle = cssColor("--accent");
    ctx.lineWidth = devicePixelRatio;
    ctx.font = `600 ${11 * devicePixelRatio}px system-ui, sans-serif`;
    for (const { t_s, name } of this.marks) {
      const x = Math.round(plot.valToPos(t_s, "x", true));
      ctx.setLineDash([4 * devicePixelRatio, 3 * devicePixelRatio]);
      ctx.beginPath();
      ctx.moveTo(x, bbox.top);
      ctx.lineTo(x, bbox.top + bbox.height);
      ctx.stroke();
      const right = x + 60 * devicePixelRatio > bbox.left + bbox.width;
      ctx.textAlign = right ? "right" : "left";
      ctx.fillText(name, x + (right ? -4 : 4) * devicePixelRatio, bbox.top + 9 * devicePixelRatio);
    }
    ctx.restore();
  }
}

/** Saves charts as one PNG file, one below the other. */
export async function saveCharts(charts, fileName) {
  const width = Math.max(...charts.map((chart) => chart.plot.width)) + 2 * MARGIN;
  const height = charts.length * (HEADING_HEIGHT + HEIGHT) + 2 * MARGIN;
  const canvas = new OffscreenCanvas(width * devicePixelRatio, height * devicePixelRatio);
  const context = canvas.getContext("2d");
  context.scale(devicePixelRatio, devicePixelRatio);
  context.fillStyle = cssColor("--card");
  context.fillRect(0, 0, width, height);
  context.font = "600 13px system-ui, sans-serif";
  context.textBaseline = "middle";
  let top = MARGIN;
  for (const chart of charts) {
    // The legend on the page is HTML, so it is not in the chart's canvas.
    let left = MARGIN;
    for (const { label, color } of [{ label: chart.title, color: "--text" }, ...chart.lines]) {
      context.fillStyle = cssColor(color);
      context.fillText(label, left, top + HEADING_HEIGHT / 2);
      left += context.measureText(label).width + LEGEND_GAP;
    }
    context.drawImage(chart.plot.ctx.canvas, MARGIN, top + HEADING_HEIGHT, chart.plot.width, HEIGHT);
    top += HEADING_HEIGHT + HEIGHT;
  }
  saveBlob(await canvas.convertToBlob(), fileName);
}
