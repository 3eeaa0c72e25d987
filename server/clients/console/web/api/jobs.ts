// Jobs, their rounds and their events (rendezvous/job_status.proto and job.proto).
import { call } from "./client";
import { callWithLeader } from "./cluster";
import { bytes, type Decoded, flag, id, lines, list, message, name, number, oneOf, optional, text } from "./wire";

export const answerTime = message({ cluster_us: number, wall_us: number, is_stale: flag });

export const lostTime = message({
  detection_us: number,
  rendezvous_us: number,
  startup_us: number,
  repeated_us: number,
  paused_us: number,
  total_us: number,
  gaps_only: flag,
  repeated_unknown: flag,
});
export type LostTime = Decoded<typeof lostTime>;

const slowRank = message({ node: name, slows_job: flag, text });

const jobSummary = message({
  id: name,
  state: text,
  trouble: text,
  tone: oneOf("TONE_UNSPECIFIED", "WARNING", "BAD"),
  status: text,
  why: text,
  culprit: name,
  round: number,
  created_wall_us: number,
  since_wall_us: number,
  nodes: number,
  min_nodes: number,
  max_nodes: number,
  world_size: number,
  steps: optional(
    message({
      workers: number,
      lowest: number,
      median: number,
      highest: number,
      age_us: number,
      per_second: number,
      mean_per_second: number,
      usual_per_second: number,
      is_counted: flag,
    }),
  ),
  restarts: number,
  lost: optional(lostTime),
  elapsed_us: number,
  goodput: optional(number),
  goodput_certainty: oneOf("CERTAINTY_UNSPECIFIED", "MEASURED", "AT_MOST", "UNKNOWN"),
  slow_rank: optional(slowRank),
});
export type JobSummary = Decoded<typeof jobSummary>;

export function hasTrouble(job: JobSummary): boolean {
  return job.trouble !== "" && job.trouble !== "NONE";
}

export function hasEnded(job: JobSummary): boolean {
  return ["JOB_SUCCEEDED", "JOB_FAILED", "JOB_CANCELLED"].includes(job.state);
}

const summaries = message({
  time: answerTime,
  verdict: text,
  jobs: list(jobSummary),
  next_page: name,
  matches: number,
  attention: number,
  healthy: number,
  ended: number,
  just_failed: number,
  states: list(message({ state: text, jobs: number })),
});
export type Summaries = Decoded<typeof summaries>;

export function readSummaries(request: {
  group?: string;
  search?: string;
  order?: string;
  limit: number;
  page?: string;
}) {
  return call("/rallypoint/v1/jobs/summaries", request, summaries);
}

export const roundEnd = oneOf(
  "NOT_ENDED",
  "NODE_LOST",
  "NODE_LEFT",
  "WORKER_FAILED",
  "ASKED",
  "RESIZED",
  "FINISHED",
  "CLOSED",
);
export type RoundEnd = Decoded<typeof roundEnd>;

export const rankVerdict = message({ rank: optional(number), node: name, location: text, text });
export type RankVerdict = Decoded<typeof rankVerdict>;

const diagnosis = message({
  round: number,
  verdict: rankVerdict,
  stacks: list(message({ text: lines, workers: number, ranks: text })),
  stacks_left_out: number,
  nodes_heard: number,
  nodes: number,
  is_suspected: flag,
});
export type Diagnosis = Decoded<typeof diagnosis>;

const roundRecord = message({
  round: number,
  nodes: number,
  restarts: number,
  began_wall_us: number,
  began_us: number,
  ended_wall_us: number,
  first_report_us: number,
  caught_up_us: number,
  last_progress_us: number,
  ended_us: number,
  job_ended_us: number,
  first_step: number,
  last_step: number,
  step_to_reach: number,
  end: roundEnd,
  cause: text,
  culprit: name,
  is_final: flag,
  error: lines,
  verdict: optional(rankVerdict),
  changes: message({ nodes_in: list(name), nodes_out: list(name), in_count: number, out_count: number }),
  paused_us: number,
  pauses: number,
  cost: lostTime,
});
export type Round = Decoded<typeof roundRecord>;

const runConfig = message({
  min_nodes: number,
  max_nodes: number,
  last_call_ms: number,
  join_timeout_ms: number,
  heartbeat_ms: number,
  reconnect_ms: number,
  rejoin_ms: number,
  restart_budget: number,
  backoff_ms: number,
  backoff_max_ms: number,
  flap_failures: number,
  flap_window_ms: number,
  cool_down_ms: number,
  hang_ms: number,
  stall_ms: number,
  straggler_steps: number,
  abandon_ms: number,
});
export type RunConfig = Decoded<typeof runConfig>;

const jobDetail = message({
  time: answerTime,
  verdict: text,
  summary: jobSummary,
  config: optional(runConfig),
  failures: number,
  data: lines,
  events: number,
  open_barriers: number,
  params: number,
  last_restart: optional(roundRecord),
  diagnosis: optional(diagnosis),
  differences: text,
  max_rounds_without_step: number,
});
export type JobDetail = Decoded<typeof jobDetail>;

export function readJob(job: string) {
  return call("/rallypoint/v1/jobs/detail", { job }, jobDetail);
}

export function readDiagnosis(request: { job: string; diagnosis_round: number }) {
  return call("/rallypoint/v1/jobs/detail", request, message({ diagnosis: optional(diagnosis) }));
}

const rounds = message({ time: answerTime, rounds: list(roundRecord), next_page: name, note: text });
export type Rounds = Decoded<typeof rounds>;

export function readRounds(request: { job: string; limit: number; page?: string }) {
  return call("/rallypoint/v1/jobs/rounds", request, rounds);
}

const jobEvent = message({
  number: id,
  from: text,
  to: text,
  cause: text,
  culprit: name,
  round: number,
  wall_us: number,
});

export function readEvents(request: { job: string; before?: string; round?: string }) {
  const answer = message({ events: list(jobEvent), more: flag });
  return callWithLeader("/rallypoint/v1/jobs/history", { ...request, newest_first: true }, answer);
}

export function readBarriers(request: { job: string; page?: string }) {
  const barrier = message({
    name: text,
    size: number,
    arrived: number,
    deadline_us: number,
    parties: list(text),
    missing_ranks: list(number),
  });
  return call(
    "/rallypoint/v1/jobs/barriers",
    request,
    message({ time: answerTime, barriers: list(barrier), next_page: name }),
  );
}

export function readParameters(request: { job: string; page?: string }) {
  const parameter = message({ name, version: id, value: bytes, value_bytes: number });
  return call("/rallypoint/v1/jobs/param/page", request, message({ params: list(parameter), next_page: name }));
}

export async function cancelJob(job: string, cause: string): Promise<void> {
  await call("/rallypoint/v1/jobs/move", { job, to: "JOB_CANCELLED", cause }, message({}));
}
