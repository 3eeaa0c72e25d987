// The map of a job's nodes: a cell per node, or per rack in large jobs. A click filters the table of nodes below,
// which is also the map's form for the keyboard and for screen readers.
import type { JobSummary } from "../../api/jobs";
import { type Condition, type ConditionCounts, type MapGroup, readJobNodes, readMap } from "../../api/nodes";
import { usePoll } from "../../api/poll";
import { Cells } from "../../charts/cells";
import { useWidth } from "../../charts/scale";
import { Chip } from "../../components/controls";
import { kConditions } from "../../components/job_words";
import { Loaded, Panel } from "../../components/panel";
import { Status } from "../../components/status";
import { go, linkHere, type Parameters, useRoute } from "../../state/route";
import { visible } from "../../text/escape";
import { count, plural } from "../../text/format";

const kNodeCellsMax = 1000;
const kByLetter = new Map(Object.values(kConditions).map((condition) => [condition.letter, condition]));

/** The topology labels of the chosen rack. They are a JSON list in the route, because a label may have any character. */
export function useRack(): string[] {
  const { rack = "[]" } = useRoute().parameters;
  try {
    return Array.from(JSON.parse(rack), String);
  } catch {
    return [];
  }
}

export function rackName(topology: string[]): string {
  return visible(topology.join(" / ")) || "no label";
}

function countsText(counts: ConditionCounts): string {
  return counts.map(({ condition, nodes }) => `${count(nodes)} ${kConditions[condition].word}`).join(", ");
}

function totals(groups: MapGroup[]): ConditionCounts {
  const all = groups.flatMap((group) => group.counts);
  return (Object.keys(kConditions) as Condition[])
    .map((condition) => ({
      condition,
      nodes: all.reduce((sum, entry) => sum + (entry.condition === condition ? entry.nodes : 0), 0),
    }))
    .filter((entry) => entry.nodes > 0);
}

function showNodes(filter: Parameters): string {
  return linkHere({ tab: undefined, q: undefined, condition: undefined, from: undefined, ...filter });
}

function RackCells({ groups, widthPx }: { groups: MapGroup[]; widthPx: number }) {
  const pitchPx = 28;
  return (
    <Cells
      label={`${plural(groups.length, "rack")}: ${countsText(totals(groups))}.`}
      tones={groups.map((group) => kConditions[group.counts[0]?.condition ?? "CONDITION_UNSPECIFIED"].tone)}
      columns={Math.max(1, Math.floor(widthPx / pitchPx))}
      pitchPx={pitchPx}
      describe={(index) => `${rackName(groups[index]?.topology ?? [])}: ${countsText(groups[index]?.counts ?? [])}`}
      onChoose={(index) => go(showNodes({ rack: JSON.stringify(groups[index]?.topology) }))}
    />
  );
}

function NodeCells({
  job,
  group,
  pitchPx,
  widthPx,
}: {
  job: string;
  group: MapGroup;
  pitchPx: number;
  widthPx: number;
}) {
  const conditions = Array.from(group.cells, (letter) => kByLetter.get(letter) ?? kConditions.CONDITION_UNSPECIFIED);
  const fitting = Math.max(1, Math.floor(widthPx / pitchPx));
  const wanted =
    group.topology.length === 0 || conditions.length > 128 ? conditions.length : conditions.length > 16 ? 8 : 4;
  async function onChoose(skip: number) {
    // Large maps come without names.
    const request = { job, topology: group.topology, by_name: true, skip, limit: 1 };
    const name = group.names[skip] ?? (await readJobNodes(request).catch(() => undefined))?.nodes[0]?.name;
    if (name !== undefined) go(showNodes({ q: name }));
  }
  return (
    <div className="rack">
      {group.topology.length > 0 && <span title={rackName(group.topology)}>{rackName(group.topology.slice(-1))}</span>}
      <Cells
        label={`${group.topology.length > 0 ? rackName(group.topology) : "Nodes"}: ${countsText(group.counts)}.`}
        tones={conditions.map((condition) => condition.tone)}
        columns={Math.max(1, Math.min(fitting, wanted, conditions.length))}
        pitchPx={pitchPx}
        describe={(index) => `${visible(group.names[index] ?? "A node")}: ${conditions[index]?.word}`}
        onChoose={onChoose}
      />
    </div>
  );
}

function Groups({ job, groups, nodes }: { job: string; groups: MapGroup[]; nodes: number }) {
  const [box, widthPx] = useWidth<HTMLDivElement>();
  const roomyPx = nodes <= 64 ? 24 : nodes <= 300 ? 20 : nodes <= kNodeCellsMax ? 14 : 6;
  const pitchPx = widthPx < 400 ? Math.min(roomyPx, 18) : roomyPx;
  return (
    <div ref={box} className="racks">
      {widthPx > 0 &&
        (isByRack(groups, nodes) ? (
          <RackCells groups={groups} widthPx={widthPx} />
        ) : (
          groups.map((group) => (
            <NodeCells key={JSON.stringify(group.topology)} {...{ job, group, pitchPx, widthPx }} />
          ))
        ))}
    </div>
  );
}

function isByRack(groups: MapGroup[], nodes: number): boolean {
  return nodes > kNodeCellsMax && groups.length > 1;
}

export function NodeMap({ job }: { job: JobSummary }) {
  const topology = useRack();
  const polled = usePoll(readMap, { job: job.id, topology });
  const map = polled.data;
  const unit =
    map && isByRack(map.groups, map.nodes) ? "A cell is a rack, and shows its worst node." : "A cell is a node.";
  return (
    <Panel
      title="Map of the nodes"
      note={[
        unit,
        map?.next_page && "Only the first racks fit.",
        job.status === "unknown" && "These are the last known states.",
      ]
        .filter(Boolean)
        .join(" ")}
      tools={topology.length > 0 && <Chip parameter="rack">{rackName(topology)}</Chip>}
    >
      <Loaded from={polled}>
        {({ groups, nodes }) =>
          nodes === 0 ? (
            <div className="empty">The job has no nodes now.</div>
          ) : (
            <div className="panel-body">
              <Groups job={job.id} groups={groups} nodes={nodes} />
              <div className="counts">
                {totals(groups).map((entry) => (
                  <a key={entry.condition} href={showNodes({ condition: entry.condition.toLowerCase() })}>
                    <Status tone={kConditions[entry.condition].tone}>{countsText([entry])}</Status>
                  </a>
                ))}
              </div>
            </div>
          )
        }
      </Loaded>
    </Panel>
  );
}
