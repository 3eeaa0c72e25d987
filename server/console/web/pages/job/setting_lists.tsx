// The lists of a job's parameters and of its run's settings.
import { type JobDetail, type RunConfig, readParameters } from "../../api/jobs";
import { usePoll } from "../../api/poll";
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
          <div className="panel-foot">
            Set one with <RallypointCommand words={`job params -- ${quote(job)} NAME VALUE`} />
          </div>
        </>
      )}
    </Loaded>
  );
}

const kMeanings: Record<keyof RunConfig, string> = {
  min_nodes: "A round never starts with fewer nodes.",
  max_nodes: "More nodes stand by as spares.",
  last_call_ms: "A round with enough nodes waits so long for more.",
  join_timeout_ms: "A node gives up after it has waited so long.",
  heartbeat_ms: "A node that is silent for longer is lost.",
  reconnect_ms: "A node whose connection broke may come back within this time.",
  rejoin_ms: "The nodes of a broken round have so long to come back.",
  restart_budget: "The run survives so many failures. Each hour that a round runs takes one back.",
  backoff_ms: "The pause after the first failure. It doubles with each one.",
  backoff_max_ms: "The longest pause after a failure.",
  flap_failures: "A node with so many failures is left out.",
  flap_window_ms: "Failures of a node count for so long.",
  cool_down_ms: "Such a node is left out for so long. 0 means never.",
  hang_ms: "A worker that makes no step for so long has failed. 0 means never.",
  stall_ms: "Workers that report no steps may stand still for so long. 0 means for ever.",
  straggler_steps: "A worker so many steps behind the median is a straggler. 0 means that none is.",
  abandon_ms: "A run without nodes fails after this time. 0 means never.",
};

export function SettingList({ detail: { config, data } }: { detail: JobDetail }) {
  const names = config ? (Object.keys(kMeanings) as (keyof RunConfig)[]) : [];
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
            cell: (name) => (name.endsWith("_ms") ? duration : count)(config?.[name] ?? 0),
          },
          { title: "Meaning", kind: "prose", cell: (name) => kMeanings[name] },
        ]}
      />
      {config && (
        <div className="panel-foot">
          Change one from Python with <Command text={`job.configure(max_nodes=${config.max_nodes})`} />
        </div>
      )}
    </>
  );
}
