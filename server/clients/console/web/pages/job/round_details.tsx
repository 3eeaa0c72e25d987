// Why one round ended, what that cost, and which nodes went and came.
import { Fragment, useEffect, useRef } from "react";
import { type Round, type Rounds, readRounds } from "../../api/jobs";
import { kOnce, usePoll } from "../../api/poll";
import { EndStatus, lostPartsText, lostText, lowerBoundReason } from "../../components/job_words";
import { NodeLink } from "../../components/links";
import { Facts } from "../../components/panel";
import { Time } from "../../components/time";
import { linkHere } from "../../state/route";
import { count, duration, plural } from "../../text/format";
import { RoundStacks } from "./diagnosis";
import { endWallUs } from "./phases";

/** Pages back to a round that is older than the timeline. A job keeps a few hundred at most. */
async function readBackTo({ job, number }: { job: string; number: number }): Promise<Round[]> {
  const found: Round[] = [];
  let page = "";
  do {
    const answer = await readRounds({ job, limit: 200, page });
    found.push(...answer.rounds);
    page = answer.next_page;
  } while (page !== "" && !found.some((round) => round.round <= number));
  return found;
}

function nodeList(names: string[] = [], total = 0) {
  if (total === 0) return undefined;
  return (
    <>
      {names.map((name, index) => (
        <Fragment key={name}>
          {index > 0 && ", "}
          <NodeLink name={name} />
        </Fragment>
      ))}
      {total > names.length && ` and ${count(total - names.length)} more`}
    </>
  );
}

function costText({ cost }: Round): string {
  if (cost.total_us === 0) return "";
  const reason = lowerBoundReason(cost);
  return `${lostText(cost)}: ${lostPartsText(cost)}.${reason && ` This is a lower bound. ${reason}`}`;
}

export function RoundDetails({ job, number, rounds }: { job: string; number: number; rounds: Rounds }) {
  const isOlder = rounds.next_page !== "" && !rounds.rounds.some((round) => round.round <= number);
  const known = usePoll(readBackTo, isOlder ? { job, number } : undefined, kOnce).data ?? rounds.rounds;
  const round = known.find((candidate) => candidate.round === number);
  const changes = known.find((candidate) => candidate.round === number + 1)?.changes;
  const box = useRef<HTMLElement>(null);
  useEffect(() => {
    box.current?.scrollIntoView({ block: "nearest" });
  }, [number]);
  return (
    <section ref={box} className="details" aria-label={`Round ${number}`}>
      <div className="details-head">
        <h3>Round {number}</h3>
        {round ? <EndStatus end={round.end} isStale={rounds.time.is_stale} /> : <span>has no record.</span>}
        {round && round.ended_us > 0 && (
          <span className="muted">
            <Time us={endWallUs(round, rounds.time)} nowUs={rounds.time.wall_us} />
          </span>
        )}
        <div className="tools">
          <a href={linkHere({ tab: "events", from: undefined })}>Its events</a>
          <a href={linkHere({ round: undefined, from: undefined })}>Close</a>
        </div>
      </div>
      {round && (
        <Facts
          facts={[
            ["Cause", round.cause],
            [
              "Culprit",
              round.culprit && (
                <>
                  <NodeLink name={round.culprit} /> {!round.is_final && "(not final yet)"}
                </>
              ),
            ],
            ["Verdict", !round.cause.includes(round.verdict?.text ?? "") && round.verdict?.text],
            ["Cost", costText(round)],
            [
              "Pauses",
              round.pauses > 0 && `${plural(round.pauses, "pause")}, ${duration(round.paused_us / 1000)} in all`,
            ],
            ["Nodes out", nodeList(changes?.nodes_out, changes?.out_count)],
            ["Nodes in", nodeList(changes?.nodes_in, changes?.in_count)],
            ["First error", round.error && <pre key="error">{round.error}</pre>],
          ]}
        />
      )}
      {round && round.end !== "NOT_ENDED" && <RoundStacks job={job} round={number} />}
    </section>
  );
}
