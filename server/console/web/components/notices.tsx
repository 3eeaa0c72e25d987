// Lines below the bar that hold for all pages: an outage, a lost quorum, what the user cannot see, and what is not secured.
import { memberName, otherConsoles, useCluster } from "../api/cluster";
import { freshness } from "../api/poll";
import { link, linkHere, useRoute } from "../state/route";
import { useStore } from "../state/store";
import { visible } from "../text/escape";
import { sentence } from "../text/format";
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

/** Keys can be read without a quorum, so their page alone would look well. */
export function QuorumNotice() {
  const cluster = useCluster().data;
  const { page } = useRoute();
  const voters = cluster?.members.filter((member) => member.role !== "LEARNER") ?? [];
  const up = voters.filter((member) => member.state === "UP");
  if (page === "cluster" || voters.length === 0 || 2 * up.length > voters.length) return null;
  return (
    <div className="notice bad" role="alert">
      <Status tone="bad">
        No quorum: {up.length} of {voters.length} members answer. Nothing can be changed, and the data may be old.
      </Status>
      <a href={link("cluster")}>See what to do</a>
    </div>
  );
}

/** Without it, "No lock is held" would mislead a user who may not read the lock. */
export function RightsNotice() {
  const cluster = useCluster().data;
  if (!cluster?.has_authentication || cluster.is_root) return null;
  return (
    <div className="notice">
      <Status tone="neutral">
        The lists and their verdicts cover only the jobs and keys that {visible(cluster.user)} may read.
      </Status>
    </div>
  );
}

export function OutageNotice() {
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
