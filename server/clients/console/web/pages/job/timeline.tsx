// The rounds of a job and its progress, on one time axis.
import { hasEnded, type JobSummary, type Rounds } from "../../api/jobs";
import { usePoll } from "../../api/poll";
import { readSeries } from "../../api/series";
import { Plot, TimeAxis } from "../../charts/plot";
import { Choices } from "../../components/controls";
import { Command } from "../../components/copy";
import { Panel } from "../../components/panel";
import { choose, useRoute } from "../../state/route";
import { plural } from "../../text/format";
import { isLost, phasesOf } from "./phases";
import { RoundDetails } from "./round_details";
import { RoundLane } from "./round_lane";

const kRangesUs = { all: Number.POSITIVE_INFINITY, "24h": 86_400e6, "1h": 3600e6, "5min": 300e6 };
const kRanges = [
  { value: "5min", title: "5 min" },
  { value: "1h", title: "1 h" },
  { value: "24h", title: "24 h" },
  { value: "all", title: "All" },
];
const kPoints = 150;

export function Timeline({ job, rounds }: { job: JobSummary; rounds: Rounds }) {
  const { parameters } = useRoute();
  const range = choose(parameters.range, ["all", "24h", "1h", "5min"]);
  const phases = phasesOf(rounds);
  const nowUs = rounds.time.wall_us;
  const toUs = hasEnded(job) ? job.since_wall_us : nowUs;
  const span = {
    fromUs: Math.min(toUs - 1e6, Math.max(phases[0]?.fromUs ?? job.created_wall_us, toUs - kRangesUs[range])),
    toUs,
  };

  // The window moves with each refresh, so it is not part of what identifies the request.
  const times = {
    window_s: Math.ceil((toUs - span.fromUs) / 1e6),
    end_age_s: Math.max(0, Math.floor((nowUs - toUs) / 1e6)),
  };
  const series = usePoll(() => readSeries({ jobs: [job.id], points_max: kPoints, ...times }), job.steps && range).data;
  const steps = series?.jobs[0];
  const hasPlots = Boolean(steps?.median_step.length);
  // Counted steps are those of the job as a whole.
  const isCounted = job.steps?.is_counted;
  const lineTitle = isCounted ? "counted" : "median";
  const band = (...values: number[][]) => (isCounted ? undefined : { title: "workers", values });
  const shaded = phases.filter(isLost);
  const hint = shaded.length > 0 && "Click a gap between rounds to see its cause.";

  return (
    <Panel
      title="Timeline"
      note={rounds.note || (rounds.next_page ? `These are the newest ${plural(rounds.rounds.length, "round")}.` : hint)}
      tools={<Choices label="Time" parameter="range" chosen={range} choices={kRanges} />}
    >
      <div className="plots">
        <TimeAxis span={span}>
          <RoundLane phases={phases} span={span} rounds={rounds.rounds} hasTimes={!hasPlots} />
          {series && steps && hasPlots && (
            <>
              <Plot
                title="Steps per second"
                series={series}
                lines={[{ title: lineTitle, values: steps.median_rate, look: "first" }]}
                band={band(steps.lowest_rate, steps.median_rate, steps.highest_rate)}
                shaded={shaded}
                heightPx={84}
                hasTimes={false}
              />
              <Plot
                title="Step"
                kind="whole"
                series={series}
                lines={[{ title: lineTitle, values: steps.median_step, look: "first" }]}
                band={band(steps.lowest_step, steps.highest_step)}
                startsAtZero={false}
                shaded={shaded}
                heightPx={84}
              />
            </>
          )}
        </TimeAxis>
        {series && !hasPlots && (
          <p className="muted">
            This member has no samples of the job's steps in this time. It keeps them in memory, for up to a day.
          </p>
        )}
        {!job.steps && !rounds.rounds.some((round) => round.first_report_us !== 0) && job.lost?.gaps_only && (
          <div className="hint">
            <p>
              No step has been seen. The agents count the steps of PyTorch optimizers by themselves, but not with a
              compiled optimizer, with <code>diagnosis=off</code>, or below cluster version 6. In those cases, or
              without a PyTorch optimizer, add this to the training loop:
            </p>
            <Command text="job.report(step=step)  # job = rallypoint.Job.current()" />
          </div>
        )}
      </div>
      {parameters.round && <RoundDetails job={job.id} number={Number(parameters.round)} rounds={rounds} />}
    </Panel>
  );
}
