// The lists of a job's parameters and of its run's settings.
import { type JobDetail, type RunConfig, readParameters } from "../../api/jobs";
import { usePoll } from "../../api/poll";
import { saved } from "../../api/saved";
import { Pager } from "../../components/controls";
import { Command } from "../../components/copy";
import { Facts, Loaded } from "../../components/panel";
import { RallypointCommand } from "../../components/rallypoint_command";
import { Table } from "../../components/table";
import { useRoute } from "../../state/route";
import { quote, showKey, visible } from "../../text/escape";
import { count, duration, size } from "../../text/format";

export function ParameterList({ detail }: { detail: JobDetail }) {
  const job = detail.summary.id;
  const polled = usePoll(readParameters, { job, page: useRoute().parameters.from });
  return (
    <Loaded from={polled}>
      {({ params, next_page }) => (
        <>
          <Table
            label="Parameters"
            rows={params}
            rowKey={(parameter) => parameter.name}
            view={polled.view}
            empty="The job has no parameters."
            columns={[
              { title: "Parameter", kind: "name", cell: (parameter) => visible(parameter.name) },

              { title: "Size", kind: "number", cell: (parameter) => size(parameter.value_bytes) },
              { title: "Version", kind: "number", cell: (parameter) => parameter.version },
              {
                title: "Value",
                kind: "prose",
                cell: ({ value, value_bytes }) => (
                  <span className="key">{showKey(value) + (value_bytes > value.length ? "…" : "")}</span>
                ),
              },
            ]}
          />
          <Pager next={next_page} />
          {!saved && (
            <div className="panel-foot">
              Set one with <RallypointCommand words={`job params -- ${quote(job)} NAME VALUE`} />
            </div>
          )}
        </>
      )}
    </Loaded>
  );
}

type Setting = keyof RunConfig | "max_rounds_without_step";

const kMeanings: Record<Setting, string> = {
  min_nodes: "A round never starts with fewer nodes.",
  max_nodes: "Further nodes stand by as spares.",
  last_call_ms: "How long a round that has min_nodes waits for more nodes.",
  join_timeout_ms: "How long a node waits for a round before it gives up.",
  heartbeat_ms: "A node that is silent for longer counts as lost.",
  reconnect_ms: "How long a node may take to reconnect after its connection broke.",
  rejoin_ms: "How long the nodes of a broken round may take to join the next one.",
  restart_budget:
    "The job fails after more failures than this, or earlier by --max_restarts. Each hour of running cancels one failure.",
  max_rounds_without_step: "The job fails after this many rounds in a row without a new step. 0 turns this off.",
  backoff_ms: "The delay before the restart after the first failure. It doubles with each further one.",
  backoff_max_ms: "The longest delay before a restart.",
  flap_failures: "A node that fails this often within flap_window is left out.",
  flap_window_ms: "How long a failure counts against its node.",
  cool_down_ms: "How long such a node is left out. 0 turns this off.",
  hang_ms: "A worker that calls job.report() has failed if its step stays the same this long. 0 turns this off.",
  stall_ms: "How long workers that do not call job.report() may stand still before they restart. 0 turns this off.",
  straggler_steps:
    "For asynchronous jobs: a worker that reports this many steps fewer than the median is a straggler. 0 turns this off.",
  abandon_ms: "The job fails after this time without any node. 0 turns this off.",
};

export function SettingList({ detail: { config, data, max_rounds_without_step } }: { detail: JobDetail }) {
  const settings = config && { ...config, max_rounds_without_step };
  const names = settings ? (Object.keys(kMeanings) as Setting[]) : [];
  return (
    <>
      {data && (
        <div className="panel-body">
          <Facts facts={[["Data of the job", <pre key="data">{data}</pre>]]} />
        </div>
      )}
      <Table
        label="Settings"
        rows={names}
        rowKey={(name) => name}
        empty="The job gets its settings from the first node that joins."
        columns={[
          { title: "Setting", cell: (name) => <span className="key">{name.replace(/_ms$/, "")}</span> },
          {
            title: "Value",
            kind: "number",
            cell: (name) => (name.endsWith("_ms") ? duration : count)(settings?.[name] ?? 0),
          },
          { title: "Meaning", kind: "prose", cell: (name) => kMeanings[name] },
        ]}
      />
      {config && !saved && (
        <div className="panel-foot">
          Change one from Python with <Command text={`job.configure(max_nodes=${config.max_nodes})`} />
        </div>
      )}
    </>
  );
}
