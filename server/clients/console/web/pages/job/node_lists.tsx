// The lists of a job's nodes, workers and open barriers.
import { hasEnded, type JobDetail, type JobSummary, readBarriers } from "../../api/jobs";
import { type JobNode, readJobNodes, readRanks } from "../../api/nodes";
import { usePoll } from "../../api/poll";
import { Pager } from "../../components/controls";
import { kConditions } from "../../components/job_words";
import { NodeLink } from "../../components/links";
import { Loaded } from "../../components/panel";
import { Status } from "../../components/status";
import { type Column, Table, useOrder } from "../../components/table";
import { choose, linkHere, useRoute } from "../../state/route";
import { age, ago, count, kNone, plural } from "../../text/format";
import { useRack } from "./node_map";

const kRows = 25;

function lagText(lag: number): string {
  return lag > 0 ? count(lag) : kNone;
}

/** Counted steps reach the server at different times, so their differences say nothing. */
function withoutCountedLag<Row>(columns: Column<Row>[], job: JobSummary): Column<Row>[] {
  return columns.filter((column) => column.title !== "Lag" || !job.steps?.is_counted);
}

function CountedNote({ job }: { job: JobSummary }) {
  if (!job.steps?.is_counted) return null;
  return (
    <p className="table-note">
      The script reports no steps, so they are counted on up to 16 nodes, and no lag is known.
    </p>
  );
}

function RanksLink({ node: { name, first_rank, workers } }: { node: JobNode }) {
  if (workers === 0) return <>{kNone}</>;
  const target = linkHere({ tab: "workers", node: name, from: undefined, sort: undefined });
  return <a href={target}>{workers === 1 ? first_rank : `${first_rank}–${first_rank + workers - 1}`}</a>;
}

export function NodeList({ detail: { summary: job } }: { detail: JobDetail }) {
  const { q, condition = "", from } = useRoute().parameters;
  const { sortedBy, isReversed } = useOrder(["worst", "name", "rank", "step", "failures"]);
  const conditions = Object.keys(kConditions).filter((name) => name === condition.toUpperCase());
  const topology = useRack();
  const search = q?.trim();
  const polled = usePoll(readJobNodes, {
    job: job.id,
    search,
    conditions,
    topology,
    by_name: sortedBy === "name",
    order: sortedBy === "name" ? undefined : sortedBy.toUpperCase(),
    reverse: isReversed,
    limit: kRows,
    page: from,
  });
  const isStale = polled.data?.time.is_stale && !hasEnded(job);
  const columns: Column<JobNode>[] = [
    { title: "Node", kind: "name", sort: ["name", "ascending"], cell: (node) => <NodeLink name={node.name} /> },
    {
      title: "State",
      sort: ["worst", "descending"],
      cell: ({ condition }) => {
        const { tone, word } = kConditions[condition];
        return isStale ? <Status tone="neutral">was {word}</Status> : <Status tone={tone}>{word}</Status>;
      },
    },

    { title: "Rack", kind: "name", cell: (node) => node.topology.join(" / ") || kNone },
    { title: "Address", kind: "name", cell: (node) => node.address || kNone },
    { title: "Ranks", kind: "number", sort: ["rank", "ascending"], cell: (node) => <RanksLink node={node} /> },
    {
      title: "Step",
      kind: "number",
      sort: ["step", "ascending"],
      cell: (node) => (node.reporting > 0 ? count(node.step) : kNone),
    },
    { title: "Lag", kind: "number", cell: (node) => lagText(node.lag) },
    {
      title: "Last step",
      kind: "number",
      cell: (node) => (node.reporting > 0 && !hasEnded(job) && !isStale ? ago(node.step_age_us / 1000) : kNone),
    },
    {
      title: "Failures",
      kind: "number",
      sort: ["failures", "descending"],
      cell: (node) => (node.failures > 0 ? count(node.failures) : kNone),
    },
    { title: "Note", kind: "prose", cell: (node) => node.note },
  ];
  const empty =
    search || condition || topology.length > 0
      ? "No node of this job matches the filter."
      : "No node has joined this job.";
  return (
    <Loaded from={polled}>
      {({ nodes, matches, next_page }) => (
        <>
          <CountedNote job={job} />
          <Table
            label="Nodes"
            rows={nodes}
            rowKey={(node) => node.name}
            view={polled.view}
            columns={withoutCountedLag(columns, job)}
            {...{ sortedBy, isReversed, empty }}
          />
          <Pager next={next_page}>
            {matches > nodes.length && `${count(nodes.length)} of ${plural(matches, "node")}`}
          </Pager>
        </>
      )}
    </Loaded>
  );
}

export function WorkerList({ detail }: { detail: JobDetail }) {
  const { node, from, sort } = useRoute().parameters;
  const sortedBy = choose(sort, ["step", "rank"]);
  const polled = usePoll(readRanks, { job: detail.summary.id, node, by_rank: sortedBy === "rank", page: from });
  return (
    <Loaded from={polled}>
      {({ ranks, matches, next_page }) => (
        <>
          <CountedNote job={detail.summary} />
          <Table
            label="Workers"
            rows={ranks}
            rowKey={(worker) => String(worker.rank)}
            view={polled.view}
            sortedBy={sortedBy}
            empty="No step of a worker is known."
            columns={withoutCountedLag<(typeof ranks)[number]>(
              [
                { title: "Rank", sort: ["rank", "ascending"], cell: (worker) => worker.rank },
                { title: "Node", kind: "name", cell: (worker) => <NodeLink name={worker.node} /> },
                { title: "Step", kind: "number", sort: ["step", "ascending"], cell: (worker) => count(worker.step) },
                {
                  title: "Lag",
                  kind: "number",
                  cell: ({ is_straggler, lag }) =>
                    is_straggler ? <Status tone="warning">{lagText(lag)} behind</Status> : lagText(lag),
                },
                {
                  title: "Last step",
                  kind: "number",
                  cell: (worker) => (detail.time.is_stale ? kNone : ago(worker.step_age_us / 1000)),
                },
                {
                  title: "Data",
                  kind: "prose",
                  cell: (worker) => worker.data && <span className="key">{worker.data}</span>,
                },
              ],
              detail.summary,
            )}
          />
          <Pager next={next_page}>
            {matches > ranks.length && `${count(ranks.length)} of ${plural(matches, "worker")}`}
          </Pager>
        </>
      )}
    </Loaded>
  );
}

function some(shown: (string | number)[], total: number): string {
  if (shown.length === 0) return kNone;
  return shown.join(", ") + (total > shown.length ? ` and ${count(total - shown.length)} more` : "");
}

export function BarrierList({ detail }: { detail: JobDetail }) {
  const polled = usePoll(readBarriers, { job: detail.summary.id, page: useRoute().parameters.from });
  return (
    <Loaded from={polled}>
      {({ barriers, time, next_page }) => (
        <>
          <Table
            label="Open barriers"
            rows={barriers}
            rowKey={(barrier) => barrier.name}
            view={polled.view}
            empty="No worker waits at a barrier."
            columns={[
              { title: "Barrier", kind: "name", cell: (barrier) => barrier.name },
              { title: "Arrived", kind: "number", cell: ({ arrived, size }) => `${count(arrived)} of ${count(size)}` },
              {
                title: "Missing ranks",
                kind: "name",
                cell: ({ missing_ranks, size, arrived }) => some(missing_ranks, size - arrived),
              },

              {
                title: "Gives up in",
                kind: "number",
                cell: ({ deadline_us }) => (deadline_us ? age((deadline_us - time.cluster_us) / 1000) : "never"),
              },
              { title: "Parties", kind: "prose", cell: ({ parties, arrived }) => some(parties, arrived) },
            ]}
          />
          <Pager next={next_page} />
        </>
      )}
    </Loaded>
  );
}
