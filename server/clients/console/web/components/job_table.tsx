// A list of jobs, for the overview and the search.
import type { ReactNode } from "react";
import { hasEnded, type JobSummary, type Summaries } from "../api/jobs";
import { usePoll } from "../api/poll";
import { readSeries } from "../api/series";
import { Meter, Sparkline } from "../charts/small";
import { count, decimal, kNone } from "../text/format";
import { certaintyOf, goodputText, jobTone, lostText } from "./job_words";
import { JobLink } from "./links";
import { Status } from "./status";
import { type Column, Table } from "./table";
import { Time } from "./time";

const kSparklinesEveryMs = 5000;

async function readRates(jobs: string[]): Promise<Map<string, number[]>> {
  const series = await readSeries({ jobs, window_s: 600, points_max: 30, rates_only: true });
  return new Map(jobs.map((job, index) => [job, series.jobs[index]?.median_rate ?? []]));
}

export function nodesText({ nodes, max_nodes }: JobSummary): string {
  return max_nodes === 0 ? kNone : `${count(nodes)}\u00a0/\u00a0${count(max_nodes)}`;
}

function goodput(job: JobSummary): ReactNode {
  if (job.goodput === undefined || certaintyOf(job) === "UNKNOWN") return goodputText(job);
  return (
    <span className="with-chart">
      <Meter parts={[["useful", job.goodput]]} />
      <span>{goodputText(job)}</span>
    </span>
  );
}

interface Props {
  summaries: Summaries;
  view?: string;
  /** Without it, the table cannot be sorted. */
  sortedBy?: string;
  empty: ReactNode;
}

export function JobTable({ summaries, view, sortedBy, empty }: Props) {
  const reporting = summaries.jobs.filter((job) => job.steps && !hasEnded(job)).map((job) => job.id);
  const rates = usePoll(readRates, reporting.length > 0 ? reporting.sort() : undefined, kSparklinesEveryMs).data;
  const rate = (job: JobSummary) =>
    !job.steps || hasEnded(job) || summaries.time.is_stale ? (
      kNone
    ) : (
      <span className="with-chart">
        <Sparkline values={rates?.get(job.id) ?? []} />
        <span>{decimal(job.steps.per_second)}</span>
      </span>
    );
  const columns: Column<JobSummary>[] = [
    { title: "Job", kind: "name", sort: ["id", "ascending"], cell: (job) => <JobLink id={job.id} /> },
    { title: "State", sort: ["worst", "descending"], cell: (job) => <Status tone={jobTone(job)}>{job.status}</Status> },
    { title: "Why", kind: "prose", cell: (job) => job.why },
    { title: "Nodes", kind: "number", sort: ["nodes", "descending"], cell: nodesText },
    { title: "Step", kind: "number", cell: (job) => (job.steps ? count(job.steps.median) : kNone) },
    { title: "Steps/s", kind: "number", cell: rate },
    { title: "Restarts", kind: "number", sort: ["restarts", "descending"], cell: (job) => count(job.restarts) },
    { title: "Lost", kind: "number", sort: ["lost", "descending"], cell: (job) => lostText(job.lost) },
    {
      title: "Goodput",
      kind: "number",
      sort: ["goodput", "ascending"],
      cell: goodput,
    },
    {
      title: "Changed",
      kind: "number",
      sort: ["newest", "descending"],
      cell: (job) => <Time us={job.since_wall_us} nowUs={summaries.time.wall_us} />,
    },
  ];
  return (
    <Table
      label="Jobs"
      columns={columns}
      rows={summaries.jobs}
      rowKey={(job) => job.id}
      {...{ empty, view, sortedBy }}
    />
  );
}
