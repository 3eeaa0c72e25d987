// The lists of a job's rounds and events. Both have the newest first.
import { type JobDetail, readEvents, readRounds } from "../../api/jobs";
import { usePoll } from "../../api/poll";
import { Pager } from "../../components/controls";
import { causeText, EndStatus, lostText, stateTone } from "../../components/job_words";
import { NodeLink } from "../../components/links";
import { Loaded } from "../../components/panel";
import { Status } from "../../components/status";
import { Table } from "../../components/table";
import { Time } from "../../components/time";
import { linkHere, useRoute } from "../../state/route";
import { age, count, duration, kNone } from "../../text/format";
import { endWallUs } from "./phases";

export function RoundList({ detail }: { detail: JobDetail }) {
  const { parameters } = useRoute();
  const polled = usePoll(readRounds, { job: detail.summary.id, limit: 25, page: parameters.from });
  return (
    <Loaded from={polled}>
      {({ rounds, time, note, next_page }) => (
        <>
          <Table
            label="Rounds"
            rows={rounds}
            rowKey={(round) => String(round.round)}
            view={polled.view}
            isSelected={(round) => String(round.round) === parameters.round}
            empty={note || "No round has begun."}
            columns={[
              { title: "Round", cell: ({ round }) => <a href={linkHere({ round: String(round) })}>Round {round}</a> },
              { title: "End", cell: (round) => <EndStatus end={round.end} isStale={time.is_stale} /> },
              { title: "Culprit", kind: "name", cell: (round) => <NodeLink name={round.culprit} /> },

              { title: "Cost", kind: "number", cell: (round) => lostText(round.cost) },
              {
                title: "Paused",
                kind: "number",
                cell: (round) => (round.paused_us ? duration(round.paused_us / 1000) : kNone),
              },
              { title: "Nodes", kind: "number", cell: (round) => count(round.nodes) },
              {
                title: "Steps",
                kind: "number",
                cell: (round) =>
                  round.first_report_us ? `${count(round.first_step)}–${count(round.last_step)}` : kNone,
              },
              {
                title: "Length",
                kind: "number",
                cell: (round) => age((endWallUs(round, time) - round.began_wall_us) / 1000),
              },
              {
                title: "Began",
                kind: "number",
                cell: (round) => <Time us={round.began_wall_us} nowUs={time.wall_us} />,
              },
              { title: "Cause", kind: "prose", cell: (round) => causeText(round) },
            ]}
          />
          <Pager next={next_page} />
        </>
      )}
    </Loaded>
  );
}

export function EventList({ detail }: { detail: JobDetail }) {
  const { from, round } = useRoute().parameters;
  const polled = usePoll(readEvents, { job: detail.summary.id, before: from, round });
  return (
    <Loaded from={polled}>
      {({ events, more }) => (
        <>
          <Table
            label="Events"
            rows={events}
            rowKey={(event) => event.number}
            view={polled.view}
            empty={round ? "No event of this round is kept." : "The job has no events."}
            columns={[
              { title: "When", cell: (event) => <Time us={event.wall_us} nowUs={detail.time.wall_us} /> },
              {
                title: "State",
                cell: ({ from, to }) => (
                  <Status tone={from === to ? "note" : stateTone(to)}>{to.replace("JOB_", "").toLowerCase()}</Status>
                ),
              },
              { title: "Round", kind: "number", cell: (event) => event.round || kNone },
              { title: "Node", kind: "name", cell: (event) => <NodeLink name={event.culprit} /> },
              { title: "Cause", kind: "prose", cell: (event) => event.cause },
            ]}
          />
          <Pager next={more ? events[events.length - 1]?.number : undefined} />
        </>
      )}
    </Loaded>
  );
}
