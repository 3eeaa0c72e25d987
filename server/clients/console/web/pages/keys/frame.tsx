// What the tabs of the page Keys share.
import { Fragment, type ReactNode, useEffect, useRef } from "react";
import { Choices } from "../../components/controls";
import { Panel } from "../../components/panel";
import { linkHere, useRoute } from "../../state/route";
import { type Bytes, parseKey, showKey } from "../../text/escape";

/** Keys are in the route as the page shows them, with escapes. */
export function useKeyRoute() {
  const { parameters } = useRoute();
  const key = (name: string) => parseKey(parameters[name] ?? "");
  return {
    prefix: key("prefix"),
    from: key("from"),
    key: key("key"),
    contains: key("contains"),
    v2: parameters.api === "v2",
  };
}

const kTabs = ["Keys", "Locks", "Leases", "Space", "Quotas"].map((title) => ({ value: title.toLowerCase(), title }));

let lastTab: string | undefined;

export function KeysPanel({ tab, tools, children }: { tab: string; tools?: ReactNode; children: ReactNode }) {
  // Each tab has its own panel, so the link that was just used is gone, and its successor takes the focus.
  const box = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (document.activeElement === document.body && lastTab !== undefined && lastTab !== tab) {
      box.current?.querySelector<HTMLElement>("[aria-current]")?.focus();
    }
    lastTab = tab;
  }, [tab]);
  const clears = ["key", "revision", "lease", "contains", "prefix"];
  const tabs = (
    <div ref={box}>
      <Choices label="Lists" look="tabs" parameter="tab" chosen={tab} choices={kTabs} clears={clears} />
    </div>
  );
  return (
    <Panel title="Keys, locks, leases and space" tabs={tabs} tools={tools}>
      {children}
    </Panel>
  );
}

export function ApiChoice() {
  const choices = ["v3", "v2"].map((value) => ({ value, title: value }));
  return (
    <Choices
      label="API"
      parameter="api"
      chosen={useKeyRoute().v2 ? "v2" : "v3"}
      choices={choices}
      clears={["key", "revision", "prefix"]}
    />
  );
}

export function prefixLink(prefix: string): string {
  return linkHere({ prefix: showKey(prefix), from: undefined, contains: undefined });
}

/** The part of a key that a list of `prefix` does not repeat. */
export function shortKey(key: Bytes, prefix: Bytes): string {
  const directory = prefix.slice(0, prefix.lastIndexOf("/") + 1);
  return showKey(key.startsWith(directory) && key !== directory ? key.slice(directory.length) : key);
}

export function Path({ prefix }: { prefix: Bytes }) {
  const parts = prefix.match(/[^/]*\/|[^/]+/g) ?? [];
  return (
    <nav className="path" aria-label="Prefix">
      <a href={prefixLink("")}>All keys</a>
      {parts.map((part, index) => {
        const whole = parts.slice(0, index + 1).join("");
        return (
          <Fragment key={whole}>
            <span aria-hidden="true">›</span>
            <a className="key" href={prefixLink(whole)}>
              {showKey(part)}
            </a>
          </Fragment>
        );
      })}
    </nav>
  );
}
