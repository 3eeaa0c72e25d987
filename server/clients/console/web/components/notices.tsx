// Lines below the bar that hold for all pages: writes that fail, old data, what the user cannot see, and what is not secured.
import { memberName, otherConsoles, outageRemedy, useCluster } from "../api/cluster";
import { freshness } from "../api/poll";
import { link, linkHere, useRoute } from "../state/route";
import { useStore } from "../state/store";
import { visible } from "../text/escape";
import { sentence } from "../text/format";
import { withCode } from "./code_text";
import { Status } from "./status";

/** Browsers count loopback as secure, because its traffic never leaves the machine. */
export const isUnencrypted = !isSecureContext;

/** Links to the present page on the other members that answer. */
export function OtherMembers() {
  const cluster = useCluster().data;
  useRoute();
  return (
    <>
      {(cluster ? otherConsoles(cluster) : []).map(({ member, url }) => (
        <a key={member.id} href={`${url}${linkHere({})}`}>
          Open on {member.name}
        </a>
      ))}
    </>
  );
}

/** Keys and jobs can be read without a leader, so their pages alone would look current. */
export function QuorumNotice() {
  const cluster = useCluster().data;
  if (cluster?.leader_id !== "0") return null;
  return (
    <div className="notice">
      <Status tone="warning">
        {memberName(cluster, cluster.answered_by)} has no leader, so it shows jobs and keys as they were when it last
        had one.
      </Status>
      <OtherMembers />
    </div>
  );
}

function WritesFail() {
  const cluster = useCluster().data;
  const { page } = useRoute();
  // On these pages it is the verdict.
  if (!cluster?.outage || page === "" || page === "cluster") return null;
  return (
    <div className="notice bad" role="alert">
      <Status tone="bad">{cluster.verdict}</Status>
      <span>
        {withCode(outageRemedy(cluster))} <a href={link("cluster")}>See the cluster</a>
      </span>
    </div>
  );
}

/** Without it, "No lock is held" would mislead a user who may not read the lock. */
export function RightsNotice() {
  const cluster = useCluster().data;
  if (!cluster?.has_authentication || cluster.is_root) return null;
  return (
    <div className="notice">
      <Status tone="neutral">These pages cover only the jobs and keys that {visible(cluster.user)} may read.</Status>
    </div>
  );
}

function NoAnswer() {
  const { outage } = useStore(freshness);
  const cluster = useCluster().data;
  if (!outage) return null;
  const self = cluster ? memberName(cluster, cluster.answered_by) : "The member";
  return (
    <div className="notice bad" role="alert">
      <Status tone="bad">
        {outage.isFromMember ? `${self} cannot answer: ${sentence(outage.message)}` : `${self} does not answer.`} The
        data below is old.
      </Status>
      <OtherMembers />
    </div>
  );
}

export function OutageNotice() {
  return (
    <>
      <WritesFail />
      <NoAnswer />
    </>
  );
}

export function SecurityNotice() {
  const cluster = useCluster().data;
  const warnings = [
    cluster?.has_authentication === false &&
      "Authentication is off: anybody who reaches this port can change everything.",
    isUnencrypted && "This page uses plain HTTP, which others on the network can read.",
  ].filter(Boolean);
  if (warnings.length === 0) return null;
  return (
    <div className="notice">
      <Status tone="warning">{warnings.join(" ")}</Status>
    </div>
  );
}
