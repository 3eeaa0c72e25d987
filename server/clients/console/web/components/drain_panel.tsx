// The drained nodes, for the nodes page. Without any, there is no panel.
import type { Drain, Drains } from "../api/drains";
import { count, kNone, plural } from "../text/format";
import { NodeLink } from "./links";
import { Panel } from "./panel";
import { type Column, Table } from "./table";
import { Time } from "./time";

const kRows = 50;

/** A sentence for the verdict, with a blank after it. */
export function drainedText({ drains, more }: Drains): string {
  if (drains.length === 0) return "";
  return `${more ? "More than " : ""}${plural(drains.length, "node")} ${drains.length === 1 ? "is" : "are"} drained. `;
}

export function DrainPanel({ drained, search = "", nowUs }: { drained?: Drains; search?: string; nowUs: number }) {
  if (!drained?.drains.length) return null;
  const matches = drained.drains.filter((drain) => drain.node.toLowerCase().includes(search.toLowerCase()));
  const columns: Column<Drain>[] = [
    { title: "Node", kind: "name", cell: (drain) => <NodeLink name={drain.node} /> },
    { title: "Drained", cell: (drain) => <Time us={drain.wall_us} nowUs={nowUs} /> },
    { title: "Reason", kind: "prose", cell: (drain) => drain.reason || kNone },
  ];
  return (
    <Panel
      title="Drained nodes"
      note={
        <>
          No job runs on them until you run <code>rallypoint node undrain</code>.
        </>
      }
    >
      <Table
        label="Drained nodes"
        columns={columns}
        rows={matches.slice(0, kRows)}
        rowKey={(drain) => drain.node}
        view={search}
        empty="No drained node has such a name."
      />
      {(matches.length > kRows || drained.more) && (
        <div className="panel-foot">
          <span>
            At most {count(kRows)} are shown. <code>rallypoint node list --drained</code> shows all.
          </span>
        </div>
      )}
    </Panel>
  );
}
