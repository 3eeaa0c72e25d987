// One job: its verdict and figures, its timeline, what its restarts cost, the map of its nodes, and the lists.
import { useEffect } from "react";
import { kCode } from "../../api/client";
import { hasEnded, type JobDetail, readJob, readRounds, readSummaries } from "../../api/jobs";
import { usePoll } from "../../api/poll";
import { lastJob } from "../../components/bar";
import { nodesText } from "../../components/job_table";
import { jobTone, lostText } from "../../components/job_words";
import { Figure, Figures, MissingPage, Panel } from "../../components/panel";
import { Status } from "../../components/status";
import { Time } from "../../components/time";
import { Verdict } from "../../components/verdict";
import { link, replace, useRoute } from "../../state/route";
import { visible } from "../../text/escape";
import { age, ago, count, decimal, duration, kNone, percent, plural } from "../../text/format";
import { JobActions } from "./actions";
import { DiagnosisPanel } from "./diagnosis";
import { LostTimePanel } from "./lost_time";
import { NodeMap } from "./node_map";
import { JobTabs } from "./tabs";
import { Timeline } from "./timeline";

const kTimelineRounds = 50;

function JobFigures({ detail }: { detail: JobDetail }) {
  const { summary: job, config, failures } = detail;
  const { steps, goodput, lost } = job;
  const isOver = hasEnded(job);
  return (
    <Figures>
      <Figure title="Goodput" value={goodput === undefined ? kNone : percent(goodput)}>
        {goodput === undefined
          ? "no round has run"
          : `of ${age(job.elapsed_us / 1000)}${lost?.gaps_only ? ", at most" : ""}`}
      </Figure>
      <Figure title="Lost time" value={lost?.total_us === 0 ? duration(0) : lostText(lost)}>
        {job.restarts === 0 ? "no restart" : `with ${plural(job.restarts, "restart")}`}
        {job.trouble === "STALLED" && Boolean(lost?.total_us) && "; it includes this stall"}
      </Figure>
      <Figure title="Nodes" value={nodesText(job)} tone={!isOver && job.nodes < job.min_nodes ? "warning" : undefined}>
        {job.world_size > 0 ? plural(job.world_size, "worker") : `needs at least ${count(job.min_nodes)}`}
      </Figure>
      <Figure
        title="Step"
        value={steps ? count(steps.median) : kNone}
        tone={steps && job.trouble === "STALLED" ? "bad" : undefined}
      >
        {!steps ? "no reports" : isOver ? "the last one" : `made ${ago(steps.age_us / 1000)}`}
      </Figure>
      <Figure
        title="Steps per second"
        value={steps && !isOver ? decimal(steps.per_second) : kNone}
        tone={job.trouble === "SLOWING" ? "warning" : undefined}
      >
        {steps && `${decimal(steps.mean_per_second)} on average`}
      </Figure>
      <Figure title="Failures" value={count(failures)}>
        {config && `--max_restarts applies, and a budget of ${count(config.restart_budget)}`}
      </Figure>
    </Figures>
  );
}

function OneJob({ id }: { id: string }) {
  const polled = usePoll(readJob, id);
  const rounds = usePoll(readRounds, { job: id, limit: kTimelineRounds }).data;
  const isMissing = polled.error?.code === kCode.notFound;
  useEffect(() => {
    lastJob.set(isMissing ? "" : id);
  }, [id, isMissing]);
  const title = visible(id);
  if (isMissing) {
    const detail = "Its name may be misspelled, or it has ended and was forgotten.";
    return <Verdict title={title} tone="neutral" text={`There is no job ${title}.`} detail={detail} />;
  }
  if (!polled.data) return <MissingPage title={title} from={polled} needs="the right to read this job" />;

  const detail = polled.data;
  const job = detail.summary;
  const tone = jobTone(job);
  return (
    <>
      <Verdict
        title={title}
        tone={tone}
        state={job.status}
        text={detail.verdict}
        detail={
          <span className="phrases">
            <Status tone={tone}>{job.status}</Status>
            {!detail.verdict.includes(job.why) && <span className="why">{job.why}</span>}
            <span>
              created <Time us={job.created_wall_us} nowUs={detail.time.wall_us} />
            </span>
            {hasEnded(job) && (
              <span>
                ended <Time us={job.since_wall_us} nowUs={detail.time.wall_us} />
              </span>
            )}
          </span>
        }
        actions={<JobActions detail={detail} rounds={rounds?.rounds ?? []} />}
      />
      <JobFigures detail={detail} />
      {detail.differences && (
        <Panel title="Nodes that differ">
          <p className="panel-body">{detail.differences}</p>
        </Panel>
      )}
      <DiagnosisPanel detail={detail} />
      {rounds && job.round > 0 && <Timeline job={job} rounds={rounds} />}
      <div className="columns">
        <NodeMap job={job} />
        {job.lost && <LostTimePanel job={job} lost={job.lost} />}
      </div>
      <JobTabs detail={detail} />
    </>
  );
}

/** Without a name, the page leads to the job that needs attention most. */
function WorstJob() {
  const polled = usePoll(readSummaries, { limit: 1 });
  const id = polled.data?.jobs[0]?.id;
  useEffect(() => {
    if (id !== undefined) replace(link("job", { id }));
  }, [id]);
  if (!polled.data || id !== undefined) return <MissingPage title="Job" from={polled} />;
  return (
    <Verdict
      title="Job"
      tone="neutral"
      text="There is no job to show."
      detail={<a href={link("")}>The overview says how to start one.</a>}
    />
  );
}

export function JobPage() {
  const { id } = useRoute().parameters;
  return id ? <OneJob id={id} /> : <WorstJob />;
}
