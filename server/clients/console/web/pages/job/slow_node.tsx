// The rank that the others wait for in the job's newest round, which may have ended.
import type { JobSummary } from "../../api/jobs";
import { NodeLink } from "../../components/links";
import { Facts, Panel } from "../../components/panel";
import { sentence } from "../../text/format";

export function SlowNodePanel({ job: { slow_rank: slow } }: { job: JobSummary }) {
  if (!slow) return null;
  return (
    <Panel title={slow.slows_job ? "Slow node" : "Awaited node"} note={!slow.slows_job && "The wait may be harmless."}>
      <div className="panel-body">
        <Facts
          facts={[
            ["Node", <NodeLink key="node" name={slow.node} />],
            ["Finding", sentence(slow.text)],
          ]}
        />
      </div>
    </Panel>
  );
}
