// A state is a shape, a colour and a word together, so that none of them is needed alone.
import type { ReactNode } from "react";

export type Tone = "good" | "warning" | "bad" | "busy" | "neutral" | "done" | "note";

// Each shape is one path on a grid of 16. The marks inside are holes.
export const kShapes: Record<Tone, string> = {
  good: "M8 3a5 5 0 1 0 0 10A5 5 0 0 0 8 3z",
  warning:
    "M7.1 1.9a1 1 0 0 1 1.8 0l6.4 11.6a1 1 0 0 1-.9 1.5H1.6a1 1 0 0 1-.9-1.5zM7.2 5.8v4.4h1.6V5.8zm0 5.6V13h1.6v-1.6z",
  bad: "M5 1h6l4 4v6l-4 4H5l-4-4V5zm.6 3.5L4.5 5.6 6.9 8l-2.4 2.4 1.1 1.1L8 9.1l2.4 2.4 1.1-1.1L9.1 8l2.4-2.4-1.1-1.1L8 6.9z",
  busy: "M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13zM8 3.2v4.8h4.8A4.8 4.8 0 1 1 8 3.2z",
  neutral: "M8 3a5 5 0 1 0 0 10A5 5 0 0 0 8 3zm0 1.6a3.4 3.4 0 1 1 0 6.8 3.4 3.4 0 0 1 0-6.8z",
  done: "M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1zm2.9 4.1L12 6.2l-5 5-3-3 1.1-1.1L7 9z",
  note: "M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1zM7.2 4h1.6v1.6H7.2zm0 3h1.6v5H7.2z",
};

export function Shape({ tone }: { tone: Tone }) {
  return (
    <svg className={`shape ${tone}`} viewBox="0 0 16 16" aria-hidden="true">
      <path d={kShapes[tone]} fillRule="evenodd" />
    </svg>
  );
}

export function Status({ tone, children }: { tone: Tone; children: ReactNode }) {
  return (
    <span className={`status ${tone}`}>
      <Shape tone={tone} />
      {children}
    </span>
  );
}
