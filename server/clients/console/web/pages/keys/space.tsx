// Which prefixes fill the quota. The scan is long, so it runs once and again on a click.
import { useState } from "react";
import { type Cluster, quotaShare, useCluster } from "../../api/cluster";
import { readSpace, type Space } from "../../api/listings";
import { kOnce, usePoll } from "../../api/poll";
import { Meter } from "../../charts/small";
import { Pager } from "../../components/controls";
import { Figure, Figures, Loaded } from "../../components/panel";
import { RallypointCommand } from "../../components/rallypoint_command";
import { Table } from "../../components/table";
import { Time } from "../../components/time";
import { Verdict } from "../../components/verdict";
import { linkHere } from "../../state/route";
import { showKey } from "../../text/escape";
import { count, percent, plural, size } from "../../text/format";
import { quotaTone } from "./browser";
import { ApiChoice, KeysPanel, Path, prefixLink, shortKey, useKeyRoute } from "./frame";

function usedBytes(usage: { live_bytes: number; old_bytes: number }): number {
  return usage.live_bytes + usage.old_bytes;
}

function verdictOf({ children: [largest], total, prefix, next }: Space): string {
  if (!largest) return "No key takes space here.";
  const scope = next ? "that were scanned" : prefix ? `below ${showKey(prefix)}` : "in use";
  const old = largest.old_bytes > largest.live_bytes ? ", mostly in old revisions" : "";
  return `${showKey(largest.key)} takes ${percent(usedBytes(largest) / usedBytes(total))} of the ${size(usedBytes(total))} ${scope}${old}.`;
}

function SpaceFigures({ cluster }: { cluster: Cluster }) {
  const { storage } = cluster;
  const share = quotaShare(cluster);
  return (
    <Figures>
      <Figure title="Quota" value={share === undefined ? "none" : percent(share)}>
        {share !== undefined && `of ${size(storage.quota_bytes)}`}
      </Figure>
      <Figure title="Live" value={size(storage.live_bytes)}>
        in {plural(storage.keys, "v3 key")}
      </Figure>
      <Figure title="Old revisions" value={size(storage.old_bytes)}>
        a compaction frees them
      </Figure>
      {cluster.is_root && (
        <>
          <Figure title="Job data" value={size(storage.job_bytes)}>
            has its own limit
          </Figure>
          <Figure title="Worker stores" value={size(storage.worker_store_bytes)}>
            have their own limit
          </Figure>
          <Figure title="v2 keys" value={count(storage.v2_keys)}>
            have their own limit
          </Figure>
        </>
      )}
    </Figures>
  );
}

function Usage({ space, view }: { space: Space; view?: string }) {
  const whole = usedBytes(space.total);
  return (
    <Table
      label="Space by prefix"
      rows={space.children}
      rowKey={(usage) => `${usage.is_directory} ${usage.key}`}
      view={`${view} ${space.now.unix_us}`}
      empty="No key has this prefix."
      columns={[
        {
          title: "Prefix",
          kind: "name",
          cell: ({ key, is_directory }) => (
            <a
              className={is_directory ? "key directory" : "key"}
              href={is_directory ? prefixLink(key) : linkHere({ tab: undefined, from: undefined, key: showKey(key) })}
            >
              {shortKey(key, space.prefix)}
            </a>
          ),
        },
        {
          title: "Share",
          kind: "prose",
          cell: (usage) => (
            <span className="with-chart long">
              <span>{percent(usedBytes(usage) / whole)}</span>
              <Meter
                parts={[
                  ["live", usage.live_bytes / whole],
                  ["old-revisions", usage.old_bytes / whole],
                ]}
              />
            </span>
          ),
        },
        { title: "Keys", kind: "number", cell: (usage) => count(usage.keys) },
        { title: "Live", kind: "number", cell: (usage) => size(usage.live_bytes) },
        { title: "Old revisions", kind: "number", cell: (usage) => count(usage.old_revisions) },
        { title: "Old", kind: "number", cell: (usage) => size(usage.old_bytes) },
      ]}
    />
  );
}

export function SpaceList() {
  const cluster = useCluster().data;
  const { prefix, from, v2 } = useKeyRoute();
  const [scans, setScans] = useState(0);
  const polled = usePoll(readSpace, { prefix, from, v2, scans }, kOnce);
  const text = polled.data
    ? verdictOf(polled.data)
    : polled.error
      ? "The space by prefix cannot be shown."
      : "The scan runs.";
  return (
    <>
      <Verdict
        title="Space"
        tone={cluster && polled.data ? quotaTone(cluster) : "neutral"}
        text={text}
        detail={
          polled.data && cluster ? (
            <>
              Scanned <Time us={polled.data.now.unix_us} nowUs={cluster.now.unix_us} />.
            </>
          ) : (
            "…"
          )
        }
        actions={
          <button type="button" onClick={() => setScans(scans + 1)}>
            Scan again
          </button>
        }
      />

      <KeysPanel
        tab="space"
        tools={
          <>
            <span className="legend swatch live">live</span>
            <span className="legend swatch old-revisions">old revisions</span>
            <ApiChoice />
          </>
        }
      >
        {cluster && <SpaceFigures cluster={cluster} />}
        <Loaded from={polled} needs="the role root">
          {(space) => (
            <>
              <Path prefix={space.prefix} />
              <Usage space={space} view={polled.view} />
              <Pager next={showKey(space.next)}>
                {[
                  space.next &&
                    `The scan stopped after ${count(space.total.keys)} of ${plural(space.keys_in_store, "key")}, before ${showKey(space.next)}.`,
                  space.children_left_out > 0 &&
                    `${plural(space.children_left_out, "smaller prefix is", "smaller prefixes are")} not listed.`,
                ]
                  .filter(Boolean)
                  .join(" ")}
              </Pager>
              {cluster && space.total.old_bytes > 0 && (
                <div className="panel-foot">
                  Remove all old revisions with <RallypointCommand words={`compact ${cluster.storage.revision}`} />
                </div>
              )}
            </>
          )}
        </Loaded>
      </KeysPanel>
    </>
  );
}
