// The lists of a job. Only the chosen one is polled.
import { useEffect, useRef } from "react";
import type { JobDetail } from "../../api/jobs";
import { Chip, Choices, Filter } from "../../components/controls";
import { Panel } from "../../components/panel";
import { choose, useRoute } from "../../state/route";
import { visible } from "../../text/escape";
import { EventList, RoundList } from "./history_lists";
import { BarrierList, NodeList, WorkerList } from "./node_lists";
import { ParameterList, SettingList } from "./setting_lists";

const kLists = {
  nodes: NodeList,
  workers: WorkerList,
  rounds: RoundList,
  events: EventList,
  barriers: BarrierList,
  parameters: ParameterList,
  settings: SettingList,
};

const kVisiblePxMin = 120;

/** A click on the map or in the timeline changes the lists, which may be out of sight. */
function useReveal(view: string) {
  const box = useRef<HTMLDivElement>(null);
  const shown = useRef(view);
  useEffect(() => {
    const top = box.current?.getBoundingClientRect().top ?? 0;
    if (shown.current !== view && top > innerHeight - kVisiblePxMin) scrollBy(0, top - innerHeight / 2);
    shown.current = view;
  }, [view]);
  return box;
}

export function JobTabs({ detail }: { detail: JobDetail }) {
  const { parameters } = useRoute();
  const tab = choose(parameters.tab, ["nodes", "workers", "rounds", "events", "barriers", "parameters", "settings"]);
  const List = kLists[tab];
  const box = useReveal(`${tab} ${parameters.q} ${parameters.condition}`);
  const choices = [
    { value: "nodes", title: "Nodes" },
    { value: "workers", title: "Workers" },
    { value: "rounds", title: "Rounds", count: detail.summary.round || undefined },
    { value: "events", title: "Events", count: detail.events || undefined },
    { value: "barriers", title: "Barriers", count: detail.open_barriers || undefined },
    { value: "parameters", title: "Parameters", count: detail.params || undefined },
    { value: "settings", title: "Settings" },
  ];
  const chip = (parameter: string, prefix = "") =>
    parameters[parameter] && <Chip parameter={parameter}>{prefix + visible(parameters[parameter] ?? "")}</Chip>;
  return (
    <div ref={box} className={detail.summary.status === "unknown" ? "stale" : undefined}>
      <Panel
        title="Lists of the job"
        tabs={
          <Choices label="Lists" look="tabs" parameter="tab" chosen={tab} choices={choices} clears={["sort", "node"]} />
        }
        tools={
          <>
            {tab === "nodes" && chip("condition")}
            {tab === "nodes" && <Filter label="Name or rack" parameter="q" />}
            {tab === "workers" && chip("node")}
            {tab === "events" && chip("round", "Round ")}
          </>
        }
      >
        <List detail={detail} />
      </Panel>
    </div>
  );
}
