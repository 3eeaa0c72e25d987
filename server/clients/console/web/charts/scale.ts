// Maps times and values to pixels, and chooses round ticks.
import { type RefObject, useLayoutEffect, useRef, useState } from "react";
import { dateAndTime } from "../text/format";

/** Wall times in microseconds. */
export interface Span {
  fromUs: number;
  toUs: number;
}

/** All plots leave this room for the labels of their values, so that their time axes line up. */
export const kLeftPx = 58;
export const kRightPx = 10;

export function timeScale({ fromUs, toUs }: Span, widthPx: number): (us: number) => number {
  const plotPx = Math.max(0, widthPx - kLeftPx - kRightPx);
  return (us) => kLeftPx + plotPx * Math.min(1, Math.max(0, (us - fromUs) / Math.max(1, toUs - fromUs)));
}

/** Round values that enclose the range in two or three steps. */
export function valueTicks(low: number, high: number, kind: "decimal" | "whole" | "bytes"): number[] {
  const range = high > low ? high - low : 1;
  const power = 10 ** Math.floor(Math.log10(range / 3));
  const round = power * ([1, 2, 5].find((factor) => factor * power * 3 >= range) ?? 10);
  const step = kind === "decimal" ? round : Math.max(1, round);
  const first = Math.floor(low / step);
  const steps = Math.min(5, Math.max(1, Math.ceil(high / step) - first));
  return Array.from({ length: steps + 1 }, (_, index) => (first + index) * step);
}

const kTickSeconds = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200];
const kDaySeconds = 86_400;
const kTickGapPx = 90;

export function timeTicks({ fromUs, toUs }: Span, widthPx: number, isUtc: boolean): { us: number; label: string }[] {
  const wantedS = (toUs - fromUs) / 1e6 / Math.max(1, (widthPx - kLeftPx) / kTickGapPx);
  const stepS = kTickSeconds.find((seconds) => seconds >= wantedS) ?? Math.ceil(wantedS / kDaySeconds) * kDaySeconds;
  const shiftS = isUtc ? 0 : new Date(fromUs / 1000).getTimezoneOffset() * 60;
  const [start, end] = stepS >= kDaySeconds ? [5, 10] : stepS >= 60 ? [11, 16] : [11, 19];
  const ticks = [];
  for (let s = Math.ceil((fromUs / 1e6 - shiftS) / stepS) * stepS + shiftS; s * 1e6 <= toUs; s += stepS) {
    const time = dateAndTime(s * 1000, isUtc);
    ticks.push({ us: s * 1e6, label: time.endsWith("00:00:00") ? time.slice(5, 10) : time.slice(start, end) });
  }
  return ticks;
}

/** The runs of indexes in which the values have no gap. */
export function unbrokenRuns(values: number[]): number[][] {
  const runs: number[][] = [];
  values.forEach((value, index) => {
    if (!Number.isFinite(value)) return;
    if (Number.isFinite(values[index - 1])) runs[runs.length - 1]?.push(index);
    else runs.push([index]);
  });
  return runs;
}

export function useWidth<Element extends HTMLElement>(): [RefObject<Element>, number] {
  const element = useRef<Element>(null);
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => setWidth(element.current?.clientWidth ?? 0));
    if (element.current) observer.observe(element.current);
    setWidth(element.current?.clientWidth ?? 0);
    return () => observer.disconnect();
  }, []);
  return [element, width];
}
