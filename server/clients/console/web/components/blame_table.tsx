// A list of nodes with the rounds that they broke, for the nodes page and the search.
import type { ReactNode } from "react";
import type { BlamedNode, BlamedNodes } from "../api/nodes";
import { Meter } from "../charts/small";
import { count, duration, kNone } from "../text/format";
import { JobLink, NodeLink } from "./links";
import { Status } from "./status";
import { type Column, Table } from "./table";
import { Time } from "./time";

/** In lower case, the values of BlamedNodesRequest.Order. */
export const kNodeOrders = ["worst", "name", "blamed", "lost", "jobs", "cost", "departures", "newest"] as const;

/** What the incidents say about the machine. */
function Evidence({ node: { lost, jobs, departures } }: { node: BlamedNode }) {
  if (lost > 0) return <Status tone="bad">node lost</Status>;
  if (jobs > 1) return <Status tone="warning">errors in {count(jobs)} jobs</Status>;
  if (jobs === 1) return <Status tone="neutral">errors in one job</Status>;
  return <Status tone="good">{departures > 0 ? "only stopped" : "no incident"}</Status>;
}

export function costText({ cost_us, cost_is_lower_bound, last }: BlamedNode): string {
  if (!last) return kNone;
  return `${cost_is_lower_bound ? "≥\u00a0" : ""}${duration(cost_us / 1000)}`;
}

interface Props {
  label: string;
  blamed: BlamedNodes;
  view?: string;
  empty: ReactNode;
  /** Without it, the table cannot be sorted. */
  sortedBy?: string;
  isReversed?: boolean;
}

export function BlameTable({ blamed, ...table }: Props) {
  const columns: Column<BlamedNode>[] = [
    { title: "Node", kind: "name", sort: ["name", "ascending"], cell: (node) => <NodeLink name={node.name} /> },
    { title: "Evidence", sort: ["worst", "descending"], cell: (node) => <Evidence node={node} /> },
    { title: "Rack", kind: "name", cell: (node) => node.topology.join(" / ") || kNone },
    {
      title: blamed.time.is_stale ? "Last seen in" : "Now in",
      kind: "name",
      cell: (node) => (node.now_in ? <JobLink id={node.now_in} /> : kNone),
    },
    {
      title: "Rounds broken",
      kind: "number",
      sort: ["blamed", "descending"],
      cell: (node) => (
        <span className="with-chart">
          <Meter parts={[["detection", node.blamed / Math.max(node.rounds, 1)]]} />
          <span>{`${count(node.blamed)} of ${count(node.rounds)}`}</span>
        </span>
      ),
    },
    { title: "Lost", kind: "number", sort: ["lost", "descending"], cell: (node) => count(node.lost) },
    { title: "Jobs", kind: "number", sort: ["jobs", "descending"], cell: (node) => count(node.jobs) },
    { title: "Stopped", kind: "number", sort: ["departures", "descending"], cell: (node) => count(node.departures) },
    { title: "Cost", kind: "number", sort: ["cost", "descending"], cell: costText },
    {
      title: "Last",
      kind: "number",
      sort: ["newest", "descending"],
      cell: ({ last }) => (last ? <Time us={last.wall_us} nowUs={blamed.time.wall_us} /> : kNone),
    },
    { title: "Last cause", kind: "prose", cell: (node) => node.last?.cause },
  ];
  return <Table columns={columns} rows={blamed.nodes} rowKey={(node) => node.name} {...table} />;
}
