// Controls whose state is in the route, so that a reload, the back button and a copied link keep it.
import { type ReactNode, useEffect, useState } from "react";
import { linkHere, type Parameters, replace, useRoute } from "../state/route";
import { count } from "../text/format";

export interface Choice {
  value: string;
  title: string;
  count?: number;
}

interface ChoicesProps {
  label: string;
  parameter: string;
  chosen: string;
  choices: Choice[];
  look?: "tabs" | "segments";
  /** Parameters that lose their meaning with another choice. */
  clears?: string[];
}

export function Choices({ label, parameter, chosen, choices, look = "segments", clears = [] }: ChoicesProps) {
  useRoute();
  const cleared: Parameters = Object.fromEntries(["from", ...clears].map((name) => [name, undefined]));
  return (
    <nav className={look} aria-label={label}>
      {choices.map((choice) => (
        <a
          key={choice.value}
          href={linkHere({ ...cleared, [parameter]: choice.value })}
          aria-current={choice.value === chosen ? "true" : undefined}
        >
          {choice.title} {choice.count !== undefined && <span className="badge">{count(choice.count)}</span>}
        </a>
      ))}
    </nav>
  );
}

const kTypingPauseMs = 200;

export function Filter({ label, parameter }: { label: string; parameter: string }) {
  const inRoute = useRoute().parameters[parameter] ?? "";
  const [typed, setTyped] = useState<string>();
  useEffect(() => {
    if (typed === undefined) return;
    const timer = setTimeout(() => {
      replace(linkHere({ [parameter]: typed, from: undefined }));
      setTyped(undefined);
    }, kTypingPauseMs);
    return () => clearTimeout(timer);
  }, [typed, parameter]);
  return (
    <input
      type="search"
      aria-label={label}
      placeholder={label}
      spellCheck={false}
      autoCapitalize="off"
      value={typed ?? inRoute}
      onChange={(event) => setTyped(event.target.value)}
    />
  );
}

/** The foot of a list. `next` is the value of the parameter `from` that shows the next page. */
export function Pager({ next, children }: { next?: string; children?: ReactNode }) {
  const isFirst = !useRoute().parameters.from;
  if (isFirst && !next && !children) return null;
  return (
    <div className="panel-foot">
      <span>{children}</span>
      {!isFirst && <a href={linkHere({ from: undefined })}>First page</a>}
      {next && <a href={linkHere({ from: next })}>Next page</a>}
    </div>
  );
}

/** Shows a filter that a click elsewhere has set, and removes it. */
export function Chip({ parameter, children }: { parameter: string; children: ReactNode }) {
  useRoute();
  return (
    <a className="chip" href={linkHere({ [parameter]: undefined, from: undefined })}>
      <span className="unseen">Remove the filter </span>
      {children} <span aria-hidden="true">×</span>
    </a>
  );
}
