// What the restarts of a job have cost, by part.
import type { JobSummary, LostTime } from "../../api/jobs";
import { Meter } from "../../charts/small";
import { kLostParts } from "../../components/job_words";
import { Panel } from "../../components/panel";
import { duration, percent } from "../../text/format";

export function LostTimePanel({ job, lost }: { job: JobSummary; lost: LostTime }) {
  if (lost.total_us === 0) return null;
  const parts = kLostParts.filter((part) => !lost.gaps_only || lost[part.field] > 0);
  return (
    <Panel title="Lost time" note={`${duration(lost.total_us / 1000)} of ${duration(job.elapsed_us / 1000)}`}>
      <div className="panel-body">
        <Meter parts={parts.map((part) => [part.phase, lost[part.field] / lost.total_us])} />
        <table className="parts" aria-label="Parts of the lost time">
          <tbody>
            {parts.map((part) => (
              <tr key={part.phase}>
                <th scope="row" title={`The time ${part.meaning}`}>
                  <span className={`legend swatch ${part.phase}`}>{part.title}</span>
                </th>
                <td>{duration(lost[part.field] / 1000)}</td>
                <td className="muted">{percent(lost[part.field] / lost.total_us)}</td>
              </tr>
            ))}
          </tbody>
        </table>
        {lost.gaps_only && (
          <p className="muted">No worker reports steps, so this counts only stalls and gaps between rounds.</p>
        )}
      </div>
    </Panel>
  );
}
