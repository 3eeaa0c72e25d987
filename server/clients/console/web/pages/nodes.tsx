// Which nodes are drained, and which broke rounds, across all jobs. With the parameter `node`, the same for one of them.
import { readDrainOf, readDrains } from "../api/drains";
import { type Incident, type Incidents, readBlamedNodes, readIncidents } from "../api/nodes";
import { usePoll } from "../api/poll";
import { BlameTable, costText, kNodeOrders } from "../components/blame_table";
import { Choices, Filter, Pager } from "../components/controls";
import { DrainPanel, drainedText } from "../components/drain_panel";
import { causeText, EndStatus, lostText } from "../components/job_words";
import { JobLink, NodeLink } from "../components/links";
import { Figure, Figures, Loaded, MissingPage, Panel } from "../components/panel";
import { type Column, Table, useOrder } from "../components/table";
import { Time } from "../components/time";
import { Verdict } from "../components/verdict";
import { choose, link, useRoute } from "../state/route";
import { visible } from "../text/escape";
import { count, kNone, plural } from "../text/format";

const kWindowsMs = { "24h": 86_400_000, "7d": 7 * 86_400_000, all: 0 };
const kRows = 50;
const kNewestIncidents = 10;
const kNoIncidents = "No round broke because of a node in this time.";

function useWindow() {
  const chosen = choose(useRoute().parameters.window, ["24h", "7d", "all"]);
  const choices = [
    { value: "24h", title: "24 h" },
    { value: "7d", title: "7 d" },
    { value: "all", title: "All" },
  ];
  return {
    window_ms: kWindowsMs[chosen],
    control: <Choices label="Time" parameter="window" chosen={chosen} choices={choices} />,
  };
}

function IncidentTable({ data, view }: { data: Incidents; view?: string }) {
  const columns: Column<Incident>[] = [
    { title: "When", cell: (incident) => <Time us={incident.wall_us} nowUs={data.time.wall_us} /> },
    { title: "Node", kind: "name", cell: (incident) => <NodeLink name={incident.node} /> },
    { title: "Job", kind: "name", cell: (incident) => <JobLink id={incident.job} /> },
    {
      title: "Round",
      cell: ({ job, round }) => <a href={link("job", { id: job, round: String(round) })}>Round {round}</a>,
    },
    { title: "End", cell: (incident) => <EndStatus end={incident.end} /> },

    { title: "Cost", kind: "number", cell: (incident) => lostText(incident.cost) },
    { title: "Cause", kind: "prose", cell: causeText },
  ];
  const shown = columns.filter((column) => column.title !== "Node" || !data.node);
  return (
    <Table
      label="Incidents"
      columns={shown}
      rows={data.incidents}
      rowKey={({ job, round }) => `${round} ${job}`}
      view={view}
      empty={kNoIncidents}
    />
  );
}

function OneNode({ name }: { name: string }) {
  const { window_ms, control } = useWindow();
  const polled = usePoll(readIncidents, { node: name, window_ms, limit: kRows, page: useRoute().parameters.from });
  const drained = usePoll(readDrainOf, name).data;
  const isDrained = drained?.drains[0]?.node === name;
  if (!polled.data) return <MissingPage title={visible(name)} from={polled} />;
  const { node, verdict, next_page, time } = polled.data;
  const sentences = [
    isDrained && `${visible(name)} is drained.`,
    verdict,
    node?.now_in && !node.blamed && `It ${time.is_stale ? "was last seen" : "is"} in the job ${visible(node.now_in)}.`,
    !node && "No job had a node of this name.",
  ];
  return (
    <>
      <Verdict
        title={visible(name)}
        tone={node?.blamed ? "warning" : isDrained ? "note" : node && !time.is_stale ? "good" : "neutral"}
        text={sentences.filter(Boolean).join(" ")}
        detail={<a href={link("nodes")}>All nodes</a>}
        actions={control}
      />
      {node && (
        <Figures>
          <Figure title="Rounds broken" value={count(node.blamed)}>
            of {plural(node.rounds, "round")} that it was in
          </Figure>
          <Figure title="Lost" value={count(node.lost)}>
            times its machine or agent was gone
          </Figure>
          <Figure title="Jobs" value={count(node.jobs)}>
            in which it was blamed
          </Figure>
          <Figure title="Cost" value={costText(node)}>
            that these jobs lost
          </Figure>
          <Figure
            title={time.is_stale ? "Last seen in" : "Now in"}
            value={node.now_in ? <JobLink id={node.now_in} /> : kNone}
          >
            {node.topology.join(" / ")}
          </Figure>
        </Figures>
      )}
      {isDrained && <DrainPanel drained={drained} nowUs={polled.data.time.wall_us} />}
      <Panel title="Incidents">
        <IncidentTable data={polled.data} view={polled.view} />
        <Pager next={next_page} />
      </Panel>
    </>
  );
}

function AllNodes() {
  const { parameters } = useRoute();
  const { window_ms, control } = useWindow();
  const search = parameters.q?.trim();
  const order = useOrder(kNodeOrders);
  const polled = usePoll(readBlamedNodes, {
    window_ms,
    search,
    order: order.sortedBy.toUpperCase(),
    reverse: order.isReversed,
    limit: kRows,
    page: parameters.from,
  });
  // The page may begin with healthy nodes, so the colour of the verdict needs the worst one.
  const isWorstFirst = order.sortedBy === "worst" && !order.isReversed && !parameters.from;
  const worst =
    usePoll(readBlamedNodes, isWorstFirst ? undefined : { window_ms, search, limit: 1 }).data ?? polled.data;
  const incidents = usePoll(readIncidents, { window_ms, limit: kNewestIncidents });
  const drained = usePoll(readDrains, {}).data;
  const blamed = polled.data;
  if (!blamed) return <MissingPage title="Nodes" from={polled} />;
  const title = search ? "Matching nodes" : "Nodes that broke rounds";
  const calmTone = blamed.time.is_stale ? "neutral" : "good";
  return (
    <>
      <Verdict
        title="Nodes"
        tone={worst?.nodes[0]?.blamed ? "warning" : drained?.drains.length ? "note" : calmTone}
        text={(drained ? drainedText(drained) : "") + blamed.verdict}
        detail="A node is blamed when it was lost, or when its worker was the first to fail. Losses and errors in several jobs point to the machine; errors in one job may come from its script. A search also finds healthy nodes."
        actions={control}
      />
      <DrainPanel drained={drained} search={search} nowUs={blamed.time.wall_us} />
      <Panel title={title} tools={<Filter label="Name or rack" parameter="q" />}>
        <BlameTable
          label={title}
          blamed={blamed}
          {...order}
          view={polled.view}
          empty={
            search
              ? `No node that was in a job in this time has "${visible(search)}" in its name or rack.`
              : kNoIncidents
          }
        />
        <Pager next={blamed.next_page}>
          {blamed.matches > blamed.nodes.length && `${count(blamed.nodes.length)} of ${plural(blamed.matches, "node")}`}
        </Pager>
      </Panel>
      <Panel title="Newest incidents">
        <Loaded from={incidents}>{(data) => <IncidentTable data={data} view={incidents.view} />}</Loaded>
      </Panel>
    </>
  );
}

export function NodesPage() {
  const { node } = useRoute().parameters;
  return node ? <OneNode name={node} /> : <AllNodes />;
}
