// Charts that fit into a cell of a table. They repeat a number beside them, so screen readers skip them.
import { unbrokenRuns } from "./scale";

const kWidthPx = 84;
const kHeightPx = 18;

export function Sparkline({ values }: { values: number[] }) {
  const top = Math.max(...values.filter(Number.isFinite), Number.MIN_VALUE);
  const x = (index = 0) => (1 + ((kWidthPx - 2) * index) / Math.max(1, values.length - 1)).toFixed(1);
  const y = (index: number) => (kHeightPx - 1 - ((kHeightPx - 3) * (values[index] ?? 0)) / top).toFixed(1);
  const runs = unbrokenRuns(values);
  const trace = (run: number[]) => `M${run.map((index) => `${x(index)} ${y(index)}`).join("L")}`;
  return (
    <svg className="sparkline" width={kWidthPx} height={kHeightPx} aria-hidden="true">
      <path className="area" d={runs.map((run) => `${trace(run)}V${kHeightPx}H${x(run[0])}Z`).join("")} />
      <path className="line first" d={runs.map((run) => `${trace(run)}h0`).join("")} />
    </svg>
  );
}

/** Parts of a whole, side by side. Each part is a class of colours and a share from 0 to 1. */
export function Meter({ parts }: { parts: [string, number][] }) {
  return (
    <span className="meter" aria-hidden="true">
      {parts
        .filter(([, share]) => share > 0)
        .map(([look, share]) => (
          <span key={look} className={look} style={{ width: `${Math.min(1, share) * 100}%` }} />
        ))}
    </span>
  );
}
