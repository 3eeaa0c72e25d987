// The children of a prefix, beside the chosen key.
import { type Cluster, quotaShare, useCluster } from "../../api/cluster";
import { type Child, readChildren } from "../../api/listings";
import { kOnce, usePoll } from "../../api/poll";
import { Chip, Choices, Filter, Pager } from "../../components/controls";
import { Loaded } from "../../components/panel";
import type { Tone } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { Verdict } from "../../components/verdict";
import { linkHere, useRoute } from "../../state/route";
import { showKey } from "../../text/escape";
import { count, kNone, percent, plural, size } from "../../text/format";
import { ApiChoice, KeysPanel, Path, prefixLink, shortKey, useKeyRoute } from "./frame";
import { DraftButton, DraftDialog } from "./key_changes";
import { KeyView } from "./key_view";

const kRows = 100;
// A listing counts the keys of each directory, which costs more than other polls.
const kListEveryMs = 5000;

export function quotaTone(cluster: Cluster): Tone {
  if (cluster.alarms.some((alarm) => alarm.type === "NOSPACE")) return "bad";
  return (quotaShare(cluster) ?? 0) >= 0.8 ? "warning" : "good";
}

function KeysVerdict({ cluster }: { cluster: Cluster }) {
  const { keys, live_bytes, old_bytes } = cluster.storage;
  const share = quotaShare(cluster);
  return (
    <Verdict
      title="Keys"
      tone={quotaTone(cluster)}
      text={`${plural(keys, "key takes", "keys take")} ${size(live_bytes + old_bytes)}${share === undefined ? "" : `, which is ${percent(share)} of the quota`}.`}
      detail={`Old revisions are ${size(old_bytes)} of that. Other data has its own limits, in the tab Quotas.${cluster.is_root ? "" : " The list has only the keys that you may read."}`}
    />
  );
}

export function KeyBrowser() {
  const cluster = useCluster().data;
  const { prefix, from, key, contains, v2 } = useKeyRoute();
  const flat = useRoute().parameters.view === "flat";
  const polled = usePoll(
    readChildren,
    { prefix, contains, from, v2, flat, limit: kRows },
    contains ? kOnce : kListEveryMs,
  );
  const atLeast = (child: Child) => (child.is_partial ? "≥\u00a0" : "");
  const columns: Column<Child>[] = [
    {
      title: "Key",
      kind: "prose",
      cell: (child) => (
        <a
          className={child.is_directory ? "key directory" : "key"}
          href={child.is_directory ? prefixLink(child.key) : linkHere({ key: showKey(child.key), revision: undefined })}
        >
          {shortKey(child.key, prefix)}
        </a>
      ),
    },
    {
      title: "Keys",
      kind: "number",
      cell: (child) => (child.is_directory ? atLeast(child) + count(child.keys) : kNone),
    },
    { title: "Size", kind: "number", cell: (child) => atLeast(child) + size(child.bytes) },
    { title: v2 ? "Index" : "Revision", kind: "number", cell: (child) => child.mod_revision },
  ];
  const views = [
    { value: "tree", title: "Tree" },
    { value: "flat", title: "Flat" },
  ];
  const none = `There is no ${prefix || contains ? "matching " : ""}${v2 ? "v2" : "v3"} key${cluster?.is_root === false ? " that you may read" : ""}.`;
  return (
    <>
      {cluster && <KeysVerdict cluster={cluster} />}
      <KeysPanel
        tab="keys"
        tools={
          <>
            {contains && <Chip parameter="contains">contains {showKey(contains)}</Chip>}
            <ApiChoice />
            <Choices label="View" parameter="view" chosen={flat ? "flat" : "tree"} choices={views} />
            <Filter label="Prefix" parameter="prefix" />
            <DraftButton name={prefix} v2={v2} />
          </>
        }
      >
        <div className={key ? "split" : undefined}>
          <div>
            <Path prefix={prefix} />
            <Loaded from={polled}>
              {({ children, next }) => (
                <>
                  <Table
                    label="Keys"
                    columns={columns}
                    rows={children}
                    rowKey={(child) => `${child.is_directory} ${child.key}`}
                    view={`${polled.view} ${key}`}
                    isSelected={(child) => !child.is_directory && child.key === key}
                    empty={next ? "None of the keys that were visited so far matches. The next page goes on." : none}
                  />
                  <Pager next={showKey(next)}>
                    {children.some((child) => child.is_partial) && "≥: counting stops after about a million keys."}
                  </Pager>
                </>
              )}
            </Loaded>
          </div>
          {key && <KeyView key={`${v2} ${key}`} name={key} v2={v2} />}
        </div>
      </KeysPanel>
      <DraftDialog />
    </>
  );
}
