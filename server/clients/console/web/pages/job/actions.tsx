// The buttons of a job: a report for a ticket or a chat, and cancelling.
import { useState } from "react";
import { useCluster } from "../../api/cluster";
import { cancelJob, hasEnded, type JobDetail, type Round } from "../../api/jobs";
import { saved } from "../../api/saved";
import { CopyButton } from "../../components/copy";
import { ChangeDialog } from "../../components/dialog";
import { endWord, lostPartsText, lostText } from "../../components/job_words";
import { visible } from "../../text/escape";
import { dateAndTime, plural } from "../../text/format";

const kReportRounds = 10;

function report({ verdict, summary: job, time }: JobDetail, rounds: Round[]): string {
  const utc = (us: number) => `${dateAndTime(us / 1000, true)} UTC`;
  const { lost } = job;
  const lines = [
    saved?.cause && `Cause of the end: ${visible(saved.cause)}`,
    verdict,
    `State at ${utc(time.wall_us)}: ${job.status}${job.why ? `; ${job.why}` : ""}`,
    lost?.total_us && `Lost ${lostText(lost)}, with ${plural(job.restarts, "restart")}: ${lostPartsText(lost)}`,
    ...rounds.slice(0, kReportRounds).map((round) => {
      const end = [endWord(round.end), round.cause, round.cost.total_us > 0 && `cost ${lostText(round.cost)}`].filter(
        Boolean,
      );
      return `Round ${round.round}, from ${utc(round.began_wall_us)} on ${plural(round.nodes, "node")}: ${end.join("; ")}`;
    }),
    !saved && location.href,
  ];
  return lines.filter(Boolean).join("\n").replaceAll("\u00a0", " ");
}

function CancelDialog({ id, onClose }: { id: string; onClose(): void }) {
  const [typed, setTyped] = useState("");
  const user = useCluster().data?.user;
  async function submit() {
    await cancelJob(id, `cancelled in the console${user ? ` by ${user}` : ""}`);
    return undefined;
  }
  // A name with hidden characters is typed as it is shown.
  const isReady = typed.trim() === visible(id).trim();
  return (
    <ChangeDialog title="Cancel the job" action="Cancel the job" isDestructive {...{ isReady, submit, onClose }}>
      <p>
        This stops the workers of <code>{visible(id)}</code> on all its nodes. Work since the last checkpoint is lost.
      </p>
      <label>
        Type the job's name
        <input
          value={typed}
          onChange={(event) => setTyped(event.target.value)}
          autoComplete="off"
          autoCapitalize="off"
          spellCheck={false}
        />
      </label>
    </ChangeDialog>
  );
}

export function JobActions({ detail, rounds }: { detail: JobDetail; rounds: Round[] }) {
  const [isCancelling, setCancelling] = useState(false);
  return (
    <>
      <CopyButton title="Copy report" text={() => report(detail, rounds)} />
      {!hasEnded(detail.summary) && !saved && (
        <button type="button" className="risky" onClick={() => setCancelling(true)}>
          Cancel job
        </button>
      )}
      {isCancelling && <CancelDialog id={detail.summary.id} onClose={() => setCancelling(false)} />}
    </>
  );
}
