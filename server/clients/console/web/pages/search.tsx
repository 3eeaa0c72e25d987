// What the bar's search finds. The server searches, so it also finds what no page has loaded.
import { readSummaries } from "../api/jobs";
import { readChildren } from "../api/listings";
import { readBlamedNodes } from "../api/nodes";
import { kOnce, usePoll } from "../api/poll";
import { BlameTable } from "../components/blame_table";
import { JobTable } from "../components/job_table";
import { KeyLink } from "../components/links";
import { Loaded, Panel } from "../components/panel";
import { Table } from "../components/table";
import { Verdict } from "../components/verdict";
import { link, useRoute } from "../state/route";
import { parseKey, toBytes, visible } from "../text/escape";
import { plural, size } from "../text/format";

const kRows = 10;

export function SearchPage() {
  const search = useRoute().parameters.q ?? "";
  const none = toBytes("");
  const jobs = usePoll(readSummaries, { search, limit: kRows });
  const nodes = usePoll(readBlamedNodes, { search, window_ms: 0, limit: kRows }, kOnce);
  const keys = usePoll(
    readChildren,
    { prefix: none, from: none, contains: parseKey(search), v2: false, flat: true, limit: kRows },
    kOnce,
  );
  const found = [
    jobs.data && plural(jobs.data.matches, "job"),
    nodes.data && plural(nodes.data.matches, "node"),
    keys.data && `${keys.data.next ? "at least " : ""}${plural(keys.data.children.length, "key")}`,
  ].filter(Boolean);
  const text = found.length > 0 ? `"${visible(search)}" matches ${found.join(", ")}.` : "The search runs.";
  return (
    <>
      <Verdict title="Search" tone="note" text={text} state={`${search} ${found.length === 3}`} />
      <Panel title="Jobs" tools={<a href={link("", { q: search })}>All matching jobs</a>}>
        <Loaded from={jobs}>
          {(data) => <JobTable summaries={data} view={jobs.view} empty="No job has this in its name." />}
        </Loaded>
      </Panel>
      <Panel title="Nodes" tools={<a href={link("nodes", { q: search, window: "all" })}>All matching nodes</a>}>
        <Loaded from={nodes}>
          {(data) => (
            <BlameTable
              label="Nodes"
              blamed={data}
              view={nodes.view}
              empty="No node of a job has this in its name or rack."
            />
          )}
        </Loaded>
      </Panel>
      <Panel title="Keys" tools={<a href={link("keys", { contains: search })}>All matching keys</a>}>
        <Loaded from={keys}>
          {({ children, next }) => (
            <Table
              label="Keys"
              rows={children}
              rowKey={(child) => child.key}
              view={keys.view}
              empty={
                next
                  ? "None of the keys that were searched so far has this in its name."
                  : "No v3 key has this in its name."
              }
              columns={[
                { title: "Key", kind: "prose", cell: (child) => <KeyLink name={child.key} /> },
                { title: "Size", kind: "number", cell: (child) => size(child.bytes) },
              ]}
            />
          )}
        </Loaded>
      </Panel>
    </>
  );
}
