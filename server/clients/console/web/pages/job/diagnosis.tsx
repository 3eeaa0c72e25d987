// The verdict on a job's hang or last failure, and the workers' stacks, grouped by equal text.
import { type Diagnosis, type JobDetail, type RankVerdict, readDiagnosis } from "../../api/jobs";
import { kOnce, usePoll } from "../../api/poll";
import { NodeLink } from "../../components/links";
import { Facts, Panel } from "../../components/panel";
import { count, plural, sentence } from "../../text/format";

/** The first stack is that of the named rank. Further ones are open only if they fit on a screen. */
const kOpenStacks = 2;

function Stacks({ diagnosis }: { diagnosis: Diagnosis }) {
  return (
    <div className="stacks">
      {diagnosis.stacks.map((stack, index) => (
        <details key={stack.ranks} open={index < kOpenStacks}>
          <summary>
            {stack.workers === 1
              ? `Stack of rank ${stack.ranks}`
              : `Stack of ${count(stack.workers)} ranks: ${stack.ranks}`}
          </summary>
          <pre>{stack.text}</pre>
        </details>
      ))}
      {diagnosis.stacks_left_out > 0 && (
        <p className="muted">Not shown: {plural(diagnosis.stacks_left_out, "other stack")}.</p>
      )}
    </div>
  );
}

function VerdictFacts({ verdict }: { verdict: RankVerdict }) {
  return (
    <Facts
      facts={[
        ["Node", verdict.node ? <NodeLink key="node" name={verdict.node} /> : "unknown"],
        ["Rank", verdict.rank !== undefined && String(verdict.rank)],
        ["Line", verdict.location && <code key="line">{verdict.location}</code>],
        ["Verdict", sentence(verdict.text)],
      ]}
    />
  );
}

/** Shows the suspected hang, or else the verdict on the last restart. */
export function DiagnosisPanel({ detail: { diagnosis, last_restart: last, summary } }: { detail: JobDetail }) {
  if (diagnosis && (diagnosis.is_suspected || diagnosis.round === last?.round || diagnosis.round === summary.round)) {
    const { nodes, nodes_heard } = diagnosis;
    return (
      <Panel
        title={`${diagnosis.is_suspected ? "Suspected hang" : "Hang"} in round ${diagnosis.round}`}
        note={nodes_heard < nodes && `${count(nodes_heard)} of ${plural(nodes, "node")} sent their stacks.`}
      >
        <div className="panel-body">
          <VerdictFacts verdict={diagnosis.verdict} />
          <Stacks diagnosis={diagnosis} />
        </div>
      </Panel>
    );
  }
  if (!last?.verdict) return null;
  return (
    <Panel
      title={`Failure in round ${last.round}`}
      note={!last.is_final && "The cause may change when more nodes report."}
    >
      <div className="panel-body">
        <VerdictFacts verdict={last.verdict} />
        {last.error && <pre className="stacks">{last.error}</pre>}
      </div>
    </Panel>
  );
}

/** The stacks of a round that has ended, if the job still keeps them. */
export function RoundStacks({ job, round }: { job: string; round: number }) {
  const diagnosis = usePoll(readDiagnosis, { job, diagnosis_round: round }, kOnce).data?.diagnosis;
  return diagnosis?.round === round ? <Stacks diagnosis={diagnosis} /> : null;
}
