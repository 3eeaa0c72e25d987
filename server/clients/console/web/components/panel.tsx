// The boxes that pages consist of.
import type { ReactNode } from "react";
import { kCode } from "../api/client";
import type { Polled } from "../api/poll";
import { sentence } from "../text/format";
import type { Tone } from "./status";
import { Verdict } from "./verdict";

interface PanelProps {
  title: string;
  /** Replaces the visible title. */
  tabs?: ReactNode;
  note?: ReactNode;
  tools?: ReactNode;
  children: ReactNode;
}

export function Panel({ title, tabs, note, tools, children }: PanelProps) {
  return (
    <section className="panel" aria-label={title}>
      <div className={tabs ? "panel-head with-tabs" : "panel-head"}>
        <h2 className={tabs ? "unseen" : undefined}>{title}</h2>
        {tabs}
        {note && <p className="muted">{note}</p>}
        {tools && <div className="tools">{tools}</div>}
      </div>
      {children}
    </section>
  );
}

export function Figures({ children }: { children: ReactNode }) {
  return <dl className="figures">{children}</dl>;
}

export function Figure(props: { title: string; value: ReactNode; tone?: Tone; children?: ReactNode }) {
  return (
    <div>
      <dt>{props.title}</dt>
      <dd className={`figure ${props.tone ?? ""}`}>{props.value}</dd>
      <dd className="muted">{props.children}</dd>
    </div>
  );
}

/** Names and values. Pairs without a value are left out. */
export function Facts({ facts }: { facts: [string, ReactNode][] }) {
  return (
    <dl className="facts">
      {facts
        .filter(([, value]) => value)
        .map(([title, value]) => (
          <div key={title}>
            <dt>{title}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}

function explain({ error }: Polled<unknown>, needs = "more rights than you have"): string {
  if (!error || error.code === kCode.unauthenticated) return "Loading…";
  if (error.code === kCode.permissionDenied) return `This needs ${needs}.`;
  return `This cannot be shown: ${sentence(error.message)}`;
}

/** Shows the data, or why there is none. `needs` names the right that the request requires. */
export function Loaded<Value>(props: { from: Polled<Value>; needs?: string; children(data: Value): ReactNode }) {
  if (props.from.data !== undefined) return <>{props.children(props.from.data)}</>;
  return <div className="empty">{explain(props.from, props.needs)}</div>;
}

/** Takes the place of a page whose main request has no answer. */
export function MissingPage({ title, from, needs }: { title: string; from: Polled<unknown>; needs?: string }) {
  if (!from.error || from.error.code === kCode.unauthenticated) return <div className="empty">Loading…</div>;
  return <Verdict title={title} tone="warning" text={explain(from, needs)} />;
}
