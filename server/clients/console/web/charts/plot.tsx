// A plot over time, as SVG. All plots inside one TimeAxis share their span and the position of the pointer.
import { createContext, type PointerEvent, type ReactNode, useContext, useState } from "react";
import type { Series } from "../api/series";
import { Table } from "../components/table";
import { timeChoice } from "../state/preferences";
import { useStore } from "../state/store";
import { count, dateAndTime, decimal, kNone, size } from "../text/format";
import { kLeftPx, kRightPx, type Span, timeScale, timeTicks, unbrokenRuns, useWidth, valueTicks } from "./scale";

interface Axis {
  span: Span;
  pointerUs?: number;
  setPointerUs(us: number | undefined): void;
}

const AxisContext = createContext<Axis>({ span: { fromUs: 0, toUs: 1 }, setPointerUs: () => undefined });

export function TimeAxis({ span, children }: { span: Span; children: ReactNode }) {
  const [pointerUs, setPointerUs] = useState<number>();
  return <AxisContext.Provider value={{ span, pointerUs, setPointerUs }}>{children}</AxisContext.Provider>;
}

interface FrameProps {
  /** The sentence that replaces the picture. */
  label: string;
  heightPx: number;
  hasTimes: boolean;
  children(x: (us: number) => number): ReactNode;
}

const kTimesPx = 20;

/** Draws the time axis and the pointer around its children. */
export function Frame({ label, heightPx, hasTimes, children }: FrameProps) {
  const { span, pointerUs, setPointerUs } = useContext(AxisContext);
  const [box, width] = useWidth<HTMLDivElement>();
  const isUtc = useStore(timeChoice) === "utc";
  const x = timeScale(span, width);
  function onPointerMove(event: PointerEvent) {
    const share =
      (event.clientX - event.currentTarget.getBoundingClientRect().left - kLeftPx) / (width - kLeftPx - kRightPx);
    setPointerUs(share < 0 || share > 1 ? undefined : span.fromUs + share * (span.toUs - span.fromUs));
  }
  return (
    <div ref={box} className="frame" onPointerMove={onPointerMove} onPointerLeave={() => setPointerUs(undefined)}>
      <svg role="img" aria-label={label} width={width} height={heightPx + (hasTimes ? kTimesPx : 0)}>
        {timeTicks(span, width, isUtc).map((tick) => (
          <g key={tick.us} transform={`translate(${Math.round(x(tick.us)) + 0.5})`}>
            <line className="grid" y2={heightPx + (hasTimes ? 4 : 0)} />
            {hasTimes && x(tick.us) < width - 26 && (
              <text y={heightPx + 16} textAnchor="middle">
                {tick.label}
              </text>
            )}
          </g>
        ))}
        {width > 0 && children(x)}
        {pointerUs !== undefined && <line className="pointer" x1={x(pointerUs)} x2={x(pointerUs)} y2={heightPx} />}
      </svg>
    </div>
  );
}

export interface Line {
  title: string;
  values: number[];
  /** The first line has a filled area and the second is thinner, so that colour is not the only difference. */
  look: "first" | "second" | "bars";
}

interface PlotProps {
  title: string;
  series: Series;
  lines: Line[];
  /** Fills the room between the lowest and the highest value of these. */
  band?: { title: string; values: number[][] };
  kind?: "decimal" | "whole" | "bytes";
  startsAtZero?: boolean;
  shaded?: Span[];
  heightPx?: number;
  hasTimes?: boolean;
}

const kFormats = { decimal, whole: count, bytes: size };
const kTableRowsMax = 30;
const compact = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 4 });

function lastFinite(values: number[]): number {
  return unbrokenRuns(values).pop()?.pop() ?? -1;
}

function timeOf(series: Series, index: number): number {
  return Math.min(series.wall_us, series.start_wall_us + (index + 0.5) * series.interval_s * 1e6);
}

function describe(title: string, { values }: Line, format: (value: number) => string): string {
  const known = values.filter(Number.isFinite);
  if (known.length === 0) return `${title}: there are no samples in this time.`;
  const [low, high, last] = [Math.min(...known), Math.max(...known), known[known.length - 1] ?? 0].map(format);
  return `${title}: from ${low} to ${high}, last ${last}.`;
}

/** Sparse enough to read: every n-th sample, newest first. */
function Values({
  title,
  series,
  lines,
  format,
}: Pick<PlotProps, "title" | "series" | "lines"> & { format(value?: number): string }) {
  const isUtc = useStore(timeChoice) === "utc";
  const points = lines[0]?.values.length ?? 0;
  const stride = lines[0]?.look === "bars" ? 1 : Math.ceil(points / kTableRowsMax);
  const rows = Array.from({ length: points }, (_, index) => points - 1 - index)
    .filter((index, place) => place % stride === 0 && (lines[0]?.look !== "bars" || lines[0].values[index]))
    .slice(0, kTableRowsMax);
  const columns = [
    { title: "Time", cell: (index: number) => dateAndTime(timeOf(series, index) / 1000, isUtc) },
    ...lines.map((line) => ({
      title: line.title,
      kind: "number" as const,
      cell: (index: number) => format(line.values[index]),
    })),
  ];
  return (
    <Table label={title} columns={columns} rows={rows} rowKey={String} empty="There are no values in this time." />
  );
}

export function Plot(props: PlotProps) {
  const {
    title,
    series,
    lines,
    band,
    kind = "decimal",
    startsAtZero = true,
    shaded = [],
    heightPx = 120,
    hasTimes = true,
  } = props;
  const { pointerUs } = useContext(AxisContext);
  const [showsTable, setShowsTable] = useState(false);
  const format = (value = Number.NaN) => (Number.isFinite(value) ? kFormats[kind](value) : kNone);

  const edge = (pick: (...values: number[]) => number) =>
    band?.values[0]?.map((_, index) => pick(...band.values.map((values) => values[index] ?? Number.NaN))) ?? [];
  const [lows, highs] = [edge(Math.min), edge(Math.max)];
  const known = [...lines.flatMap((line) => line.values), ...lows, ...highs].filter(Number.isFinite);
  const ticks = valueTicks(startsAtZero || known.length === 0 ? 0 : Math.min(...known), Math.max(0, ...known), kind);
  const [bottom = 0, top = 1] = [ticks[0], ticks[ticks.length - 1]];
  const y = (value = 0) => heightPx - 1 - ((value - bottom) / (top - bottom)) * (heightPx - 8);

  const first = lines[0] ?? { title, values: [], look: "first" };
  const pointed = pointerUs && Math.floor((pointerUs - series.start_wall_us) / (series.interval_s * 1e6));
  const shown = pointed ?? lastFinite(first.values);
  const edges: Line[] = band
    ? [
        { title: "Lowest", values: lows, look: "second" },
        { title: "Highest", values: highs, look: "second" },
      ]
    : [];

  function draw(x: (us: number) => number) {
    const at = (index: number) => x(timeOf(series, index)).toFixed(1);
    const trace = (values: number[], run: number[]) =>
      run.map((index) => `${at(index)} ${y(values[index]).toFixed(1)}`).join("L");
    const area = (upper: number[], lower: number[]) =>
      unbrokenRuns(upper)
        .map((run) => `M${trace(upper, run)}L${trace(lower, [...run].reverse())}Z`)
        .join("");
    const stroke = ({ values, look }: Line) =>
      look === "bars"
        ? values.map((value, index) => (value > 0 ? `M${at(index)} ${y(0)}V${y(value)}` : "")).join("")
        : unbrokenRuns(values)
            .map((run) => `M${trace(values, run)}h0`)
            .join("");
    return (
      <>
        <path
          className="shaded"
          d={shaded.map((span) => `M${x(span.fromUs)} 0H${x(span.toUs)}V${heightPx}H${x(span.fromUs)}Z`).join("")}
        />
        {ticks.map((tick) => (
          <g key={tick} transform={`translate(0 ${Math.round(y(tick)) + 0.5})`}>
            <line className="grid" x1={kLeftPx} x2={x(Number.POSITIVE_INFINITY)} />
            <text x={kLeftPx - 8} y={tick === bottom ? 0 : 4} textAnchor="end">
              {kind === "bytes" ? size(tick) : compact.format(tick)}
            </text>
          </g>
        ))}
        {band && <path className="band" d={area(highs, lows)} />}
        {!band && first.look === "first" && (
          <path
            className="area"
            d={area(
              first.values,
              first.values.map(() => bottom),
            )}
          />
        )}
        {lines.map((line) => (
          <path key={line.title} className={`line ${line.look}`} d={stroke(line)} />
        ))}
      </>
    );
  }

  return (
    <div className="plot">
      <div className="plot-head">
        <h3>{title}</h3>
        {lines.map((line) => (
          <span key={line.title} className={`legend ${line.look}`}>
            {line.title} <b>{format(line.values[shown])}</b>
          </span>
        ))}
        {band && (
          <span className="legend band">
            {band.title} <b>{format(lows[shown])}</b> to <b>{format(highs[shown])}</b>
          </span>
        )}
        <button
          type="button"
          className="quiet"
          aria-label={`Table of ${title}`}
          aria-expanded={showsTable}
          onClick={() => setShowsTable(!showsTable)}
        >
          Table
        </button>
      </div>
      <Frame label={describe(title, first, format)} heightPx={heightPx} hasTimes={hasTimes}>
        {draw}
      </Frame>
      {showsTable && <Values title={title} series={series} lines={[...lines, ...edges]} format={format} />}
    </div>
  );
}
