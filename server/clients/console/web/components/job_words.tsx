// How the states of jobs, rounds and nodes are called and drawn on all pages.
import { hasTrouble, type JobSummary, type LostTime, type RoundEnd } from "../api/jobs";
import type { Condition } from "../api/nodes";
import { duration, kNone, percent } from "../text/format";
import { Status, type Tone } from "./status";

const kStateTones: Record<string, Tone> = {
  JOB_FORMING: "busy",
  JOB_RUNNING: "good",
  JOB_DEGRADED: "good",
  JOB_CHECKPOINTING: "busy",
  JOB_RESTARTING: "warning",
  JOB_SUCCEEDED: "done",
  JOB_FAILED: "bad",
};

export function stateTone(state: string): Tone {
  return kStateTones[state] ?? "neutral";
}

/** Members before 0.4.0 send no tone. A new trouble does not belong here. */
const kBadStatusesOfOlderMembers = ["failing", "stalled", "stopped", "failed"];

/** The colour of the server's status. */
export function jobTone(job: JobSummary): Tone {
  if (job.tone !== "TONE_UNSPECIFIED") return job.tone === "BAD" ? "bad" : "warning";
  if (job.status === "unknown") return "neutral";
  if (hasTrouble(job)) return kBadStatusesOfOlderMembers.includes(job.status) ? "bad" : "warning";
  return job.status === "paused" ? "busy" : stateTone(job.state);
}

const kEnds: Record<RoundEnd, [Tone, string]> = {
  NOT_ENDED: ["good", "running"],
  NODE_LOST: ["bad", "node lost"],
  NODE_LEFT: ["warning", "node left"],
  WORKER_FAILED: ["bad", "worker failed"],
  ASKED: ["neutral", "restart requested"],
  RESIZED: ["note", "resized"],
  FINISHED: ["done", "finished"],
  CLOSED: ["neutral", "closed"],
};

export function endWord(end: RoundEnd): string {
  return kEnds[end][1];
}

export function EndStatus({ end, isStale }: { end: RoundEnd; isStale?: boolean }) {
  if (isStale && end === "NOT_ENDED") return <Status tone="neutral">unknown</Status>;
  return <Status tone={kEnds[end][0]}>{endWord(end)}</Status>;
}

/** The worst comes first. `letter` stands for the condition in the server's map. */
export const kConditions: Record<Condition, { letter: string; tone: Tone; word: string }> = {
  FAILED: { letter: "f", tone: "bad", word: "failed" },
  EXCLUDED: { letter: "x", tone: "bad", word: "excluded" },
  STALLED: { letter: "h", tone: "bad", word: "stalled" },
  STRAGGLER: { letter: "l", tone: "warning", word: "straggler" },
  GONE: { letter: "g", tone: "neutral", word: "gone" },
  AWAITED: { letter: "a", tone: "warning", word: "awaited" },
  BUSY: { letter: "b", tone: "busy", word: "busy" },
  WAITING: { letter: "w", tone: "busy", word: "waiting" },
  SPARE: { letter: "s", tone: "note", word: "spare" },
  RUNNING: { letter: "r", tone: "good", word: "running" },
  DONE: { letter: "d", tone: "done", word: "done" },
  ENDED: { letter: "e", tone: "neutral", word: "ended" },
  CONDITION_UNSPECIFIED: { letter: "?", tone: "neutral", word: "unknown" },
};

/** The four parts of a restart, in the order in which they pass. `phase` is also their class of colours. */
export const kRestartParts = [
  {
    phase: "detection",
    field: "detection_us",
    title: "Detection",
    meaning: "from the last progress to the end of the round",
  },
  { phase: "rendezvous", field: "rendezvous_us", title: "Rendezvous", meaning: "until the next round begins" },
  { phase: "startup", field: "startup_us", title: "Start-up", meaning: "until its first step" },
  { phase: "repeated", field: "repeated_us", title: "Repeated steps", meaning: "until the old step is reached again" },
] as const;

export const kLostParts = [
  ...kRestartParts,
  { phase: "paused", field: "paused_us", title: "Pauses", meaning: "without a step, after which the workers went on" },
] as const;

/** Why the true loss is higher. It is empty if all parts are measured. */
export function lowerBoundReason(lost: LostTime): string {
  if (lost.gaps_only) return "No step was seen, so start-up, repeated steps and pauses are not counted.";
  return lost.repeated_unknown
    ? "The step at which the workers resumed is unknown, so repeated steps are not counted."
    : "";
}

export function lostText(lost: LostTime | undefined): string {
  if (!lost || lost.total_us === 0) return kNone;
  return `${lowerBoundReason(lost) && "≥\u00a0"}${duration(lost.total_us / 1000)}`;
}

/** The parts that are known: "detection 2 s, rendezvous 1 s". */
export function lostPartsText(lost: LostTime): string {
  return kLostParts
    .filter((part) => lost[part.field] > 0)
    .map((part) => `${part.title.toLowerCase()} ${duration(lost[part.field] / 1000)}`)
    .join(", ");
}

/** Older members send no certainty. Without steps, their goodput is only an upper bound. */
export function certaintyOf({ goodput_certainty, lost }: JobSummary) {
  if (goodput_certainty !== "CERTAINTY_UNSPECIFIED") return goodput_certainty;
  return lost?.gaps_only ? "UNKNOWN" : "MEASURED";
}

export function goodputText(job: JobSummary): string {
  if (job.goodput === undefined) return kNone;
  const certainty = certaintyOf(job);
  return certainty === "UNKNOWN" ? "unknown" : `${certainty === "AT_MOST" ? "≤\u00a0" : ""}${percent(job.goodput)}`;
}

/** The cause, with the verdict's line of code if the cause does not have it. */
export function causeText({ cause, verdict }: { cause: string; verdict?: { location: string } }): string {
  return !verdict || cause.includes(verdict.location) ? cause : `${cause}, at ${verdict.location}`;
}
