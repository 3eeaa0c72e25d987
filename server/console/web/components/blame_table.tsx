// A list of the nodes that broke rounds, for the nodes page and the search.
import type { ReactNode } from "react";
import type { BlamedNodes } from "../api/nodes";
import { Meter } from "../charts/small";
import { count, duration, kNone } from "../text/format";
import { JobLink, NodeLink } from "./links";
import { type Column, Table } from "./table";
import { Time } from "./time";

export function BlameTable({ blamed, view, empty }: { blamed: BlamedNodes; view?: string; empty: ReactNode }) {
  const columns: Column<BlamedNodes["nodes"][number]>[] = [
    { title: "Node", kind: "name", cell: (node) => <NodeLink name={node.name} /> },
    { title: "Rack", kind: "name", cell: (node) => node.topology.join(" / ") || kNone },
    { title: "Now in", kind: "name", cell: (node) => (node.now_in ? <JobLink id={node.now_in} /> : kNone) },
    {
      title: "Rounds broken",
      kind: "number",
      cell: (node) => (
        <span className="with-chart">
          <Meter parts={[["detection", node.blamed / node.rounds]]} />
          <span>{`${count(node.blamed)} of ${count(node.rounds)}`}</span>
        </span>
      ),
    },
    { title: "Jobs", kind: "number", cell: (node) => count(node.jobs) },
    { title: "Stopped", kind: "number", cell: (node) => count(node.departures) },
    { title: "Cost", kind: "number", cell: (node) => duration(node.cost_us / 1000) },

    { title: "Last", kind: "number", cell: (node) => <Time us={node.last.wall_us} nowUs={blamed.time.wall_us} /> },
    { title: "Last cause", kind: "prose", cell: (node) => node.last.cause },
  ];
  return (
    <Table
      label="Nodes that broke rounds"
      columns={columns}
      rows={blamed.nodes}
      rowKey={(node) => node.name}
      {...{ empty, view }}
    />
  );
}
