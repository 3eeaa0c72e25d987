// The first page: which jobs need attention, and whether the cluster is well.
import { type Cluster, endpoint, outageRemedy, quotaShare, useCluster } from "../api/cluster";
import { hasTrouble, readSummaries, type Summaries } from "../api/jobs";
import { readTorchRuns } from "../api/listings";
import { usePoll } from "../api/poll";
import { withCode } from "../components/code_text";
import { Choices, Filter, Pager } from "../components/controls";
import { Command } from "../components/copy";
import { JobTable } from "../components/job_table";
import { jobTone } from "../components/job_words";
import { Loaded, MissingPage, Panel } from "../components/panel";
import { Shape, type Tone } from "../components/status";
import { Table } from "../components/table";
import { Verdict } from "../components/verdict";
import { choose, link, useRoute } from "../state/route";
import { quote, showKey, visible } from "../text/escape";
import { count, duration, kNone, percent, plural } from "../text/format";

const kRows = 40;
const kTorchRunsEveryMs = 10_000;

const kNoJobs = {
  all: "There are no jobs.",
  attention: "No job needs attention.",
  healthy: "No job runs without trouble.",
  ended: "No job has ended.",
};

function FirstJob({ cluster }: { cluster?: Cluster }) {
  const [scheme, address = ""] = endpoint(cluster).split("://");
  const settings = scheme === "https" ? " --rdzv_conf=protocol=https" : "";
  return (
    <>
      <p>
        {cluster?.is_root === false ? "There is no job that you may read." : "No job has run here yet."} Install the
        Python package <code>rallypoint</code>, and start this on each node:
      </p>
      <Command
        text={`torchrun --nnodes=2 --rdzv_backend=rallypoint --rdzv_endpoint=${quote(address)}${settings} --rdzv_id=my-job train.py`}
      />
    </>
  );
}

function TorchRuns() {
  const { data } = usePoll(readTorchRuns, { limit: 20 }, kTorchRunsEveryMs);
  if (!data?.runs.length) return null;
  return (
    <Panel
      title="Runs of unmodified torchrun"
      note={
        <>
          They use torchrun's etcd backends, so only their names are known. With <code>--rdzv_backend=rallypoint</code>,
          the console also shows their nodes, restarts and goodput.
        </>
      }
    >
      <Table
        label="Runs of unmodified torchrun"
        rows={data.runs}
        rowKey={(run) => run.key}
        empty=""
        columns={[
          { title: "Run", kind: "name", cell: (run) => showKey(run.name) },
          { title: "Backend", cell: (run) => run.backend },

          { title: "Expires in", kind: "number", cell: (run) => (run.ttl_s > 0 ? duration(run.ttl_s * 1000) : kNone) },
          {
            title: "Key",
            kind: "prose",
            cell: (run) => (
              <a className="key" href={link("keys", { api: "v2", prefix: showKey(run.key) })}>
                {showKey(run.key)}
              </a>
            ),
          },
        ]}
      />
      {data.next !== "" && (
        <p className="panel-foot">These are the first runs. The page Keys has all of them, under v2.</p>
      )}
    </Panel>
  );
}

function clusterSentences(cluster: Cluster): string {
  const up = cluster.members.filter((member) => member.state === "UP").length;
  const share = quotaShare(cluster);
  const notReady = cluster.members.filter((member) => member.problem).length;
  const caveat = notReady > 0 ? `, but ${plural(notReady, "is", "are")} not ready` : "";
  const members = `${count(up)} of ${plural(cluster.members.length, "member answers", "members answer")}${caveat}.`;
  return share === undefined ? members : `${members} Quota ${percent(share)} used.`;
}

function JobCounts({ summaries }: { summaries: Summaries }) {
  const jobs = (...states: string[]) =>
    summaries.states.reduce(
      (sum, entry) => sum + (states.includes(entry.state.replace("JOB_", "")) ? entry.jobs : 0),
      0,
    );
  const counts: [string, number, Tone][] = [
    // A job that runs may be one of those that need attention.
    ["Running", jobs("RUNNING", "DEGRADED", "CHECKPOINTING"), summaries.attention > 0 ? "neutral" : "good"],
    ["Waiting", jobs("FORMING", "RESTARTING"), "busy"],
    ["Queued", jobs("QUEUED"), "neutral"],
    ["Succeeded", jobs("SUCCEEDED"), "done"],
    ["Failed", jobs("FAILED"), "bad"],
  ];
  return (
    <dl className="tally">
      {counts.map(([title, number, tone]) => (
        <div key={title}>
          <dt>
            <Shape tone={tone} />
            {title}
          </dt>
          <dd className={number === 0 ? "muted" : undefined}>{count(number)}</dd>
        </div>
      ))}
    </dl>
  );
}

function overallTone(summaries: Summaries, cluster?: Cluster): Tone {
  const hasBadJob = summaries.jobs.some((job) => hasTrouble(job) && jobTone(job) === "bad");
  if (cluster?.severity === "ERROR" || summaries.time.is_stale || hasBadJob) return "bad";
  return summaries.attention > 0 || cluster?.severity === "WARNING" ? "warning" : "good";
}

function jobCount({ attention, healthy, ended, just_failed }: Summaries): number {
  return attention + healthy + ended - just_failed;
}

/** Writes that fail matter more than any job, so they come first. */
function OverallVerdict({ summaries, cluster }: { summaries?: Summaries; cluster?: Cluster }) {
  const actions = summaries && jobCount(summaries) > 0 && !summaries.time.is_stale && (
    <JobCounts summaries={summaries} />
  );
  if (cluster?.outage) {
    const detail = (
      <>
        {withCode(outageRemedy(cluster))} <a href={link("cluster")}>See the cluster</a>
        <b className="second-verdict">{summaries?.verdict}</b>
      </>
    );
    return <Verdict title="Overview" tone="bad" state="outage" text={cluster.verdict} {...{ detail, actions }} />;
  }
  if (!summaries) return null;
  const tone = overallTone(summaries, cluster);
  const hasFindings = cluster?.severity === "WARNING" || cluster?.severity === "ERROR";
  const detail = cluster && (
    <>
      {clusterSentences(cluster)} {hasFindings && <a href={link("cluster")}>{cluster.verdict}</a>}
    </>
  );
  const state = `${tone} ${summaries.attention}`;
  return <Verdict title="Overview" text={summaries.verdict} {...{ tone, state, detail, actions }} />;
}

export function OverviewPage() {
  const { parameters } = useRoute();
  const cluster = useCluster().data;
  const group = choose(parameters.group, ["all", "attention", "healthy", "ended"]);
  const sort = choose(parameters.sort, ["worst", "id", "newest", "lost", "restarts", "goodput", "nodes"]);
  const search = parameters.q?.trim();
  const request = {
    group: group.toUpperCase(),
    order: sort.toUpperCase(),
    search,
    limit: kRows,
    page: parameters.from,
  };
  const polled = usePoll(readSummaries, request);
  const summaries = polled.data;
  if (!summaries && !cluster?.outage) return <MissingPage title="Overview" from={polled} />;
  const verdict = <OverallVerdict summaries={summaries} cluster={cluster} />;
  if (!summaries)
    return (
      <>
        {verdict}
        <Loaded from={polled}>{() => null}</Loaded>
      </>
    );

  const { attention, healthy, ended } = summaries;
  const total = jobCount(summaries);
  const noJobs = total === 0 ? <FirstJob cluster={cluster} /> : kNoJobs[group];
  const groups = [
    { value: "all", title: "All", count: total },
    { value: "attention", title: "Attention", count: attention },
    { value: "healthy", title: "Healthy", count: healthy },
    { value: "ended", title: "Ended", count: ended },
  ];
  return (
    <>
      {verdict}
      <Panel
        title="Jobs"
        tabs={<Choices label="Groups of jobs" look="tabs" parameter="group" chosen={group} choices={groups} />}
        tools={<Filter label="Filter by name" parameter="q" />}
      >
        <JobTable
          summaries={summaries}
          view={polled.view}
          sortedBy={sort}
          empty={
            summaries.time.is_stale
              ? summaries.verdict
              : search
                ? `No job here has "${visible(search)}" in its name.`
                : noJobs
          }
        />
        <Pager next={summaries.next_page}>
          {summaries.matches > summaries.jobs.length &&
            `${count(summaries.jobs.length)} of ${plural(summaries.matches, "job")}`}
        </Pager>
      </Panel>
      <TorchRuns />
    </>
  );
}
