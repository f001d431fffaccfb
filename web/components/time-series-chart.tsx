import { useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";

import { UNKNOWN } from "#web/data/formatting.ts";

const HEIGHT = 132;
const AXIS_PADDING = 16;
const AXIS_CHAR_WIDTH = 7;
/** Minimum span of the chart's time axis, in seconds. */
const SPAN_S_MIN = 120;
const TICKS_S = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map((minutes) => minutes * 60);

interface Props {
  readonly label: string;
  /** Follows the value in the caption. */
  readonly unit?: string;
  readonly atMs: readonly number[];
  readonly values: readonly (number | null)[];
  readonly format: (value: number) => string;
  /** Minimum upper bound of the y axis. */
  readonly top: number;
  /** Draw a step line, holding each value until the next. */
  readonly stepped?: boolean;
  /** Draw the line in the colour of errors. */
  readonly isAlarming?: boolean;
}

const formatTime = (s: number): string =>
  new Date(s * 1000).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });

/** A time series chart, captioned with the latest value or the one under the pointer. */
export function TimeSeriesChart(props: Props) {
  const { label, unit, atMs, values, format, top, stepped = false, isAlarming = false } = props;
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const [hovered, setHovered] = useState<number | null>(null);

  useLayoutEffect(() => {
    const element = box.current as HTMLDivElement;
    const colour = (name: string) => () => getComputedStyle(element).getPropertyValue(name);
    const font = `11px ${getComputedStyle(element).fontFamily}`;
    const axis = { stroke: colour("--muted"), font, ticks: { show: false } };
    const steps = stepped ? uPlot.paths.stepped?.({ align: 1 }) : undefined;
    const stroke = colour(isAlarming ? "--bad" : "--accent");
    const fill = colour(isAlarming ? "--bad-soft" : "--wash");
    // A value without neighbours has no line, so it gets a dot.
    const filter = ({ data: [, all = []] }: uPlot): number[] =>
      Array.from(all, (_value, at) => at).filter((at) => (all[at - 1] ?? all[at + 1] ?? null) === null);
    const line = { stroke, fill, width: 1.5, points: { show: false, filter, size: 5, fill: stroke } };
    const options: uPlot.Options = {
      width: element.clientWidth,
      height: HEIGHT,
      padding: [16, 16, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, points: { show: false } },
      scales: {
        x: { range: (_plot, from, to) => [Math.min(from, to - SPAN_S_MIN), to] },
        y: {
          range: (_plot, _least, most) => [0, Math.max(top, 2 * Math.ceil(most / 2) * Number(most > top))],
        },
      },
      axes: [
        {
          ...axis,
          size: 24,
          space: 72,
          incrs: TICKS_S,
          grid: { show: false },
          values: (_plot, all) => all.map(formatTime),
        },
        {
          ...axis,
          size: Math.max(
            44,
            AXIS_PADDING + AXIS_CHAR_WIDTH * Math.max(format(top).length, format(top / 2).length),
          ),
          grid: { stroke: colour("--line"), width: 1 },
          splits: (_plot, _axis, _least, most) => [0, most / 2, most],
          values: (_plot, all) => all.map(format),
        },
      ],
      series: [{}, { ...line, ...(steps && { paths: steps }) }],
      hooks: { setCursor: [({ cursor }) => setHovered(cursor.idx ?? null)] },
    };
    const chart = new uPlot(options, [[], []], element);
    plot.current = chart;
    const sizes = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height: HEIGHT }));
    sizes.observe(element);
    const scheme = matchMedia("(prefers-color-scheme: dark)");
    const redraw = (): void => chart.redraw();
    scheme.addEventListener("change", redraw);
    return () => {
      scheme.removeEventListener("change", redraw);
      sizes.disconnect();
      chart.destroy();
    };
  }, [top, isAlarming]);
  useLayoutEffect(
    () => plot.current?.setData([atMs.map((ms) => ms / 1000), [...values]]),
    [atMs, values, top, isAlarming],
  );

  const known = values.filter((value) => value !== null);
  const range =
    known.length === 0 ? "no data" : `${format(Math.min(...known))} to ${format(Math.max(...known))}`;
  const displayed = values.at(hovered ?? -1) ?? null;
  return (
    <figure class="curve">
      <figcaption class="stat">
        <span class="muted small">
          {label}
          {hovered !== null && ` at ${formatTime((atMs[hovered] ?? 0) / 1000)}`}
        </span>
        <b>
          {displayed === null ? UNKNOWN : format(displayed)}
          {unit && displayed !== null && <span class="unit muted small"> {unit}</span>}
        </b>
      </figcaption>
      <div ref={box} role="img" aria-label={`${label} over time: ${range}`} />
    </figure>
  );
}
