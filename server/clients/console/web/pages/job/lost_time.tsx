// What the restarts and pauses of a job have cost, by part.
import type { JobSummary, LostTime } from "../../api/jobs";
import { Meter } from "../../charts/small";
import { kLostParts, lostText, lowerBoundReason } from "../../components/job_words";
import { Panel } from "../../components/panel";
import { duration, percent } from "../../text/format";

export function LostTimePanel({ job, lost }: { job: JobSummary; lost: LostTime }) {
  if (lost.total_us === 0) return null;
  const reason = lowerBoundReason(lost);
  // A part that was not measured must not read "0 s".
  const showsZeros = job.restarts > 0 && !reason;
  const parts = kLostParts.filter((part) => lost[part.field] > 0 || (showsZeros && part.phase !== "paused"));
  return (
    <Panel title="Lost time" note={`${lostText(lost)} of ${duration(job.elapsed_us / 1000)}`}>
      <div className="panel-body">
        <Meter parts={parts.map((part) => [part.phase, lost[part.field] / lost.total_us])} />
        <table className="parts" aria-label="Parts of the lost time">
          <tbody>
            {parts.map((part) => (
              <tr key={part.phase}>
                <th scope="row" title={`The time ${part.meaning}.`}>
                  <span className={`legend swatch ${part.phase}`}>{part.title}</span>
                </th>
                <td>{duration(lost[part.field] / 1000)}</td>
                <td className="muted">{percent(lost[part.field] / lost.total_us)}</td>
              </tr>
            ))}
          </tbody>
        </table>
        {reason && <p className="muted">This is a lower bound. {reason}</p>}
      </div>
    </Panel>
  );
}
