// One job: its verdict and figures, its timeline, what its restarts cost, the map of its nodes, and the lists.
import { useEffect } from "react";
import { kCode } from "../../api/client";
import {
  hasEnded,
  type JobDetail,
  type JobSummary,
  type Round,
  readJob,
  readRounds,
  readSummaries,
} from "../../api/jobs";
import { usePoll } from "../../api/poll";
import { saved } from "../../api/saved";
import { lastJob } from "../../components/bar";
import { nodesText } from "../../components/job_table";
import { certaintyOf, goodputText, jobTone, lostText } from "../../components/job_words";
import { Figure, Figures, MissingPage, Panel } from "../../components/panel";
import { Status } from "../../components/status";
import { Time } from "../../components/time";
import { Verdict } from "../../components/verdict";
import { link, replace, useRoute } from "../../state/route";
import { visible } from "../../text/escape";
import { age, ago, count, decimal, duration, kNone, plural, sentence } from "../../text/format";
import { JobActions } from "./actions";
import { DiagnosisPanel } from "./diagnosis";
import { LostTimePanel } from "./lost_time";
import { NodeMap } from "./node_map";
import { SlowNodePanel } from "./slow_node";
import { JobTabs } from "./tabs";
import { Timeline } from "./timeline";

const kTimelineRounds = 50;

/** The goodput leaves out the time before the first step, which the lengths of the rounds include. */
function startNote(job: JobSummary, rounds: Round[]): string {
  const first = rounds.find(({ round }) => round === job.round - job.restarts);
  const startMs = first?.first_report_us ? (first.first_report_us - first.began_us) / 1000 : 0;
  return startMs < 1000 ? "" : `, after a start of ${age(startMs)}`;
}

function goodputNote(job: JobSummary, rounds: Round[], isStale: boolean): string {
  if (job.goodput === undefined) return "no round has run";
  if (certaintyOf(job) !== "UNKNOWN") return `of ${age(job.elapsed_us / 1000)}${startNote(job, rounds)}`;
  return isStale && !hasEnded(job) ? "the cluster has no leader" : "no step was seen";
}

function lostNote({ restarts, lost }: JobSummary): string {
  const pauses = lost?.paused_us ? `, and ${duration(lost.paused_us / 1000)} of pauses` : "";
  return (restarts === 0 ? "no restart" : plural(restarts, "restart")) + pauses;
}

/** Most jobs end by --max_restarts long before their budget. So it is named when it is half used, or has ended the job. */
function failuresNote({ config, failures, summary }: JobDetail): string {
  const budget = config?.restart_budget ?? Number.POSITIVE_INFINITY;
  const matters = failures > (hasEnded(summary) ? budget : budget / 2);
  return matters ? `restart_budget allows ${count(budget)}` : "of workers and nodes";
}

function JobFigures({ detail, rounds }: { detail: JobDetail; rounds: Round[] }) {
  const { summary: job, time } = detail;
  const { steps, lost } = job;
  const isOver = hasEnded(job);
  const isCurrent = !isOver && !time.is_stale;
  const toneIf = (...troubles: JobSummary["trouble"][]) =>
    isCurrent && troubles.includes(job.trouble) ? jobTone(job) : undefined;
  return (
    <Figures>
      <Figure title="Goodput" value={goodputText(job)}>
        {goodputNote(job, rounds, time.is_stale)}
      </Figure>
      <Figure
        title="Lost time"
        value={lost?.total_us !== 0 ? lostText(lost) : certaintyOf(job) === "UNKNOWN" ? "unknown" : duration(0)}
      >
        {lostNote(job)}
      </Figure>
      <Figure title="Nodes" value={nodesText(job)} tone={toneIf("WAITING", "RESTARTING", "NO_AGENTS")}>
        {job.world_size > 0 ? plural(job.world_size, "worker") : `needs at least ${count(job.min_nodes)}`}
      </Figure>
      <Figure title="Step" value={steps ? count(steps.median) : kNone} tone={steps && toneIf("STALLED")}>
        {!steps ? "none seen" : isCurrent ? `made ${ago(steps.age_us / 1000)}` : "the last one seen"}
      </Figure>
      <Figure
        title="Steps per second"
        value={steps && isCurrent ? decimal(steps.per_second) : kNone}
        tone={toneIf("SLOWING")}
      >
        {steps &&
          (steps.usual_per_second > 0
            ? `usually ${decimal(steps.usual_per_second)}`
            : steps.mean_per_second > 0 && `${decimal(steps.mean_per_second)} on average`)}
      </Figure>
      <Figure title="Failures" value={count(detail.failures)} tone={toneIf("CRASH_LOOP")}>
        {failuresNote(detail)}
      </Figure>
    </Figures>
  );
}

export function OneJob({ id }: { id: string }) {
  const polled = usePoll(readJob, id);
  const rounds = usePoll(readRounds, { job: id, limit: kTimelineRounds }).data;
  const isMissing = polled.error?.code === kCode.notFound;
  useEffect(() => {
    lastJob.set(isMissing ? "" : id);
  }, [id, isMissing]);
  const title = visible(id);
  if (isMissing) {
    const detail = "Check the name. The cluster also forgets a job some time after it has ended.";
    return <Verdict title={title} tone="neutral" text={`There is no job ${title}.`} detail={detail} />;
  }
  if (!polled.data) return <MissingPage title={title} from={polled} needs="the right to read this job" />;

  const detail = polled.data;
  const job = detail.summary;
  const tone = jobTone(job);
  // A member does not know of a signal, and expects a stopped job to go on.
  const text = saved?.cause ? `${title} has ended: ${sentence(visible(saved.cause))}` : detail.verdict;
  return (
    <>
      <Verdict
        title={title}
        tone={tone}
        state={job.status}
        text={text}
        detail={
          <span className="phrases">
            <Status tone={tone}>{job.status}</Status>
            {!saved?.cause && !text.includes(job.why) && <span className="why">{job.why}</span>}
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
      <JobFigures detail={detail} rounds={rounds?.rounds ?? []} />
      {detail.differences && (
        <Panel title="Nodes that differ">
          <p className="panel-body">{detail.differences}</p>
        </Panel>
      )}
      <DiagnosisPanel detail={detail} />
      <SlowNodePanel job={job} />
      {rounds && job.round > 0 && <Timeline job={job} rounds={rounds} />}
      <div className={job.status === "unknown" ? "columns stale" : "columns"}>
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
