// Cuts the rounds of a job into the phases that the timeline draws. The server does the account; this only places it.
import type { Round, Rounds } from "../../api/jobs";
import type { Span } from "../../charts/scale";

export interface Phase extends Span {
  kind: "launch" | "useful" | "unmeasured" | "detection" | "rendezvous" | "startup" | "repeated";
  /** The round that it lies in. For lost time, the round whose end caused it. */
  round: number;
}

export function isLost({ kind }: Phase): boolean {
  return kind !== "useful" && kind !== "launch" && kind !== "unmeasured";
}

type Now = Rounds["time"];

/** For a round that still runs, this is the present. */
export function endWallUs(round: Round, now: Now): number {
  if (round.ended_us === 0) return now.wall_us;
  return Math.max(round.ended_wall_us, round.began_wall_us + (round.ended_us - round.began_us));
}

/** Cluster time stands still during an outage, so a time is converted from the nearer end of its round. */
function wallTimes(round: Round, now: Now) {
  const endUs = endWallUs(round, now);
  const fromStart = (us: number) => round.began_wall_us + (us - round.began_us);
  const fromEnd = (us: number) => endUs + (us - (round.ended_us || now.cluster_us));
  return { endUs, fromStart, fromEnd };
}

function phasesOfRound(round: Round, next: Round | undefined, now: Now): Phase[] {
  const { endUs, fromStart, fromEnd } = wallTimes(round, now);
  const hasReports = round.first_report_us > 0;
  const isRestart = round.restarts > 0;
  const hasBroken = !["NOT_ENDED", "FINISHED", "CLOSED"].includes(round.end);
  const launchHasReports = round.ended_us === 0 ? round.step_to_reach > 0 : !round.cost.gaps_only;

  // A member without a leader does not know what has happened since.
  const isOpenEnded = now.is_stale && round.ended_us === 0;
  const knownUs = isOpenEnded ? fromStart(round.last_progress_us || round.began_us) : endUs;
  const lastProgressUs = round.cost.detection_us > 0 && !isOpenEnded ? fromEnd(round.last_progress_us) : knownUs;
  const unreportedUs = launchHasReports ? lastProgressUs : round.began_wall_us;
  const firstReportUs = hasReports ? fromStart(round.first_report_us) : unreportedUs;
  const repeatedUs = round.caught_up_us ? fromStart(round.caught_up_us) : lastProgressUs;
  // The wall clock can show a shorter gap than cluster time, or none, for example under a new leader.
  const nextBeganUs = next ? Math.max(next.began_wall_us, fromEnd(next.began_us)) : now.wall_us;
  const nextUs = round.job_ended_us ? fromEnd(round.job_ended_us) : nextBeganUs;
  const ends: [Phase["kind"], number, number][] = [
    [isRestart || !hasReports ? "startup" : "launch", firstReportUs, round.round - (isRestart ? 1 : 0)],
    ["repeated", round.first_step < round.step_to_reach ? repeatedUs : firstReportUs, round.round - 1],
    [hasReports ? "useful" : "unmeasured", lastProgressUs, round.round],
    [isOpenEnded ? "unmeasured" : "detection", endUs, round.round],
    ["rendezvous", hasBroken ? nextUs : endUs, round.round],
  ];
  const phases: Phase[] = [];
  for (const [kind, toUs, number] of ends) {
    const fromUs = phases[phases.length - 1]?.toUs ?? round.began_wall_us;
    if (toUs > fromUs) phases.push({ kind, round: number, fromUs, toUs });
  }
  return phases;
}

/** Oldest first. */
export function phasesOf({ rounds, time }: Rounds): Phase[] {
  const inOrder = [...rounds].reverse();
  return inOrder.flatMap((round, index) => phasesOfRound(round, inOrder[index + 1], time));
}
