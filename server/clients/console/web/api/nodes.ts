// The nodes and workers of one job, and nodes across jobs (rendezvous/job_status.proto).
import { call } from "./client";
import { answerTime, lostTime, rankVerdict, roundEnd } from "./jobs";
import { type Decoded, flag, list, message, name, number, oneOf, optional, text } from "./wire";

const condition = oneOf(
  "CONDITION_UNSPECIFIED",
  "ENDED",
  "DONE",
  "RUNNING",
  "SPARE",
  "WAITING",
  "BUSY",
  "AWAITED",
  "GONE",
  "STRAGGLER",
  "STALLED",
  "EXCLUDED",
  "FAILED",
);
export type Condition = Decoded<typeof condition>;

const conditionCounts = list(message({ condition, nodes: number }));
export type ConditionCounts = Decoded<typeof conditionCounts>;

const jobNode = message({
  name,
  condition,
  note: text,
  address: text,
  topology: list(text),
  first_rank: number,
  workers: number,
  reporting: number,
  step: number,
  lag: number,
  step_age_us: number,
  failures: number,
});
export type JobNode = Decoded<typeof jobNode>;

export function readJobNodes(request: {
  job: string;
  conditions?: string[];
  topology?: string[];
  search?: string;
  by_name?: boolean;
  order?: string;
  reverse?: boolean;
  skip?: number;
  limit: number;
  page?: string;
}) {
  return call(
    "/rallypoint/v1/jobs/nodes",
    request,
    message({ time: answerTime, nodes: list(jobNode), next_page: name, matches: number }),
  );
}

const mapGroup = message({
  topology: list(name),
  nodes: number,
  counts: conditionCounts,
  cells: name,
  names: list(name),
});
export type MapGroup = Decoded<typeof mapGroup>;

export function readMap(request: { job: string; topology: string[] }) {
  return call("/rallypoint/v1/jobs/map", request, message({ groups: list(mapGroup), next_page: name, nodes: number }));
}

export function readRanks(request: { job: string; node?: string; by_rank: boolean; page?: string }) {
  const rank = message({
    rank: number,
    node: name,
    step: number,
    lag: number,
    step_age_us: number,
    is_straggler: flag,
    data: text,
  });
  return call("/rallypoint/v1/jobs/ranks", request, message({ ranks: list(rank), next_page: name, matches: number }));
}

const incident = message({
  node: name,
  job: name,
  round: number,
  wall_us: number,
  end: roundEnd,
  cause: text,
  verdict: optional(rankVerdict),
  cost: lostTime,
});
export type Incident = Decoded<typeof incident>;

const blamedNode = message({
  name,
  topology: list(text),
  now_in: name,
  blamed: number,
  lost: number,
  departures: number,
  rounds: number,
  jobs: number,
  cost_us: number,
  cost_is_lower_bound: flag,
  last: optional(incident),
});
export type BlamedNode = Decoded<typeof blamedNode>;

const blamedNodes = message({
  time: answerTime,
  verdict: text,
  nodes: list(blamedNode),
  next_page: name,
  matches: number,
});
export type BlamedNodes = Decoded<typeof blamedNodes>;

/** A search also finds healthy nodes. */
export function readBlamedNodes(request: {
  window_ms: number;
  search?: string;
  order?: string;
  reverse?: boolean;
  limit: number;
  page?: string;
}) {
  return call("/rallypoint/v1/nodes/blamed", { ...request, with_healthy: Boolean(request.search) }, blamedNodes);
}

const incidents = message({
  time: answerTime,
  verdict: text,
  node: optional(blamedNode),
  incidents: list(incident),
  next_page: name,
  matches: number,
});
export type Incidents = Decoded<typeof incidents>;

export function readIncidents(request: { node?: string; window_ms: number; limit: number; page?: string }) {
  return call("/rallypoint/v1/nodes/incidents", request, incidents);
}
