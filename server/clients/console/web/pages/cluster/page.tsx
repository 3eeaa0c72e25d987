// The members, what `doctor` finds, the load on the answering member, and who causes it.
import {
  type Cluster,
  type Member,
  memberName,
  outageRemedy,
  quotaShare,
  readClients,
  type Severity,
  useCluster,
} from "../../api/cluster";
import { usePoll } from "../../api/poll";
import { Meter } from "../../charts/small";
import { withCode } from "../../components/code_text";
import { Choices } from "../../components/controls";
import { OtherMembers } from "../../components/notices";
import { Figure, Figures, Loaded, MissingPage, Panel } from "../../components/panel";
import { Status, type Tone } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { Verdict } from "../../components/verdict";
import { choose, link, useRoute } from "../../state/route";
import { visible } from "../../text/escape";
import { age, count, decimal, duration, hexId, kNone, percent, plural, size } from "../../text/format";
import { MemberPlots } from "./plots";

const kTones: Record<Severity, Tone> = { OK: "good", NOTE: "note", WARNING: "warning", ERROR: "bad" };

function ClusterFigures({ cluster }: { cluster: Cluster }) {
  const { members, storage, leader_id, may_fail } = cluster;
  const up = members.filter((member) => member.state === "UP" && !member.problem).length;
  const share = quotaShare(cluster);
  return (
    <Figures>
      <Figure
        title="Members up"
        value={`${up} / ${members.length}`}
        tone={may_fail < 0 ? "bad" : up < members.length ? "warning" : undefined}
      >
        {may_fail < 0 ? "no quorum" : `${count(may_fail)} more may fail`}
      </Figure>
      <Figure
        title="Leader"
        value={leader_id === "0" ? "none" : memberName(cluster, leader_id)}
        tone={leader_id === "0" ? "bad" : undefined}
      >
        in term {cluster.term}
      </Figure>
      <Figure title="Quota" value={share === undefined ? "none" : percent(share)}>
        <a href={link("keys", { tab: "space" })}>
          {size(storage.live_bytes + storage.old_bytes)} {share !== undefined && `of ${size(storage.quota_bytes)}`}
        </a>
        , {size(storage.live_bytes)} live
      </Figure>
      <Figure title="Keys" value={count(storage.keys)}>
        at revision {storage.revision}
      </Figure>
      <Figure title="Connections" value={count(members.reduce((sum, member) => sum + member.connections, 0))}>
        to all members
      </Figure>
    </Figures>
  );
}

function MemberState({ member }: { member: Member }) {
  if (member.state === "DOWN") {
    const time = `${member.was_never_up ? "at least " : ""}${age(Math.max(1000, member.down_us / 1000))}`;
    return <Status tone="bad">down for {time}</Status>;
  }
  if (member.state === "SILENT") return <Status tone="warning">sends no report</Status>;
  return member.problem ? <Status tone="warning">not ready</Status> : <Status tone="good">up</Status>;
}

function MemberRole({ member: { role, state } }: { member: Member }) {
  if (role === "LEADER") return <span className="tag">leader</span>;
  if (role === "ROLE_UNSPECIFIED") return <>{kNone}</>;
  return <>{role === "FOLLOWER" && state === "DOWN" ? "voter" : role.toLowerCase()}</>;
}

function expiry({ certificates: [first] }: Member): string {
  if (!first) return kNone;
  return first.expires_in_s > 0 ? `in ${age(first.expires_in_s * 1000)}` : "expired";
}

function Members({ cluster }: { cluster: Cluster }) {
  const measured = (title: string, cell: (member: Member) => string): Column<Member> => ({
    title,
    kind: "number",
    cell: (member) => (member.state === "UP" ? cell(member) : kNone),
  });
  const columns: Column<Member>[] = [
    {
      title: "Member",
      kind: "name",
      cell: (member) => <b title={`id ${hexId(member.id)}`}>{memberName(cluster, member.id)}</b>,
    },
    { title: "State", cell: (member) => <MemberState member={member} /> },
    { title: "Role", cell: (member) => <MemberRole member={member} /> },
    measured("Lag", (member) => count(member.entries_behind)),
    measured("Round trip", (member) => (member.round_trip_us > 0 ? duration(member.round_trip_us / 1000) : kNone)),
    measured("Fsync p99", (member) => (member.sync_p99_us > 0 ? duration(member.sync_p99_us / 1000) : "<1\u00a0ms")),
    measured("On disk", (member) => size(member.db_bytes)),
    measured("Uptime", (member) => age(member.uptime_s * 1000)),
    measured("Release", (member) => member.release),
    measured("Certificate expires", expiry),
    {
      title: "Address",
      kind: "prose",
      cell: (member) => [visible(member.client_urls.join(", ")), member.problem].filter(Boolean).join(": "),
    },
  ];
  return (
    <Panel title="Members" note={`As ${memberName(cluster, cluster.answered_by)} sees them.`}>
      <Table
        label="Members"
        columns={columns}
        rows={cluster.members}
        rowKey={(member) => member.id}
        empty="No member is known."
      />
    </Panel>
  );
}

function Findings({ cluster }: { cluster: Cluster }) {
  const showsAll = useRoute().parameters.findings === "all";
  const open = cluster.findings.filter((finding) => finding.severity !== "OK");
  const choices = [
    { value: "open", title: "Open", count: open.length },
    { value: "all", title: "All", count: cluster.findings.length },
  ];
  return (
    <Panel
      title="Findings"
      note={
        <>
          The checks of <code>rallypoint doctor</code>.
        </>
      }
      tools={
        <Choices label="Which findings" parameter="findings" chosen={showsAll ? "all" : "open"} choices={choices} />
      }
    >
      <Table
        label="Findings"
        rows={(showsAll ? cluster.findings : open).map((finding, place) => ({ ...finding, place }))}
        rowKey={(finding) => String(finding.place)}
        view={`${showsAll} ${open.length}`}
        empty="All checks pass."
        columns={[
          {
            title: "Severity",
            cell: ({ severity }) => <Status tone={kTones[severity]}>{severity.toLowerCase()}</Status>,
          },
          { title: "Check", cell: (finding) => finding.check },
          { title: "Member", cell: ({ member_id }) => (member_id === "0" ? kNone : memberName(cluster, member_id)) },
          {
            title: "Finding and remedy",
            kind: "prose",
            cell: ({ text, remedy }) => (
              <>
                {withCode(text)} <span className="muted">{withCode(remedy)}</span>
              </>
            ),
          },
        ]}
      />
    </Panel>
  );
}

function Clients({ member }: { member: string }) {
  const sortedBy = choose(useRoute().parameters.sort, ["calls", "bytes"]);
  const polled = usePoll(readClients, { limit: 15, by_bytes: sortedBy === "bytes" });
  return (
    <Panel title="Busiest clients" note={`Calls to ${member} in the last minute.`} tools={<OtherMembers />}>
      <Loaded from={polled} needs="the role root">
        {({ clients, total, window_us }) => {
          const perSecond = (amount: number) => amount / Math.max(1, window_us / 1e6);
          return (
            <Table
              label="Busiest clients"
              rows={clients}
              rowKey={({ user, address, method }) => JSON.stringify([user, address, method])}
              view={polled.view}
              sortedBy={sortedBy}
              empty="No client has called in the last minute."
              columns={[
                { title: "Address", kind: "name", cell: (client) => client.address },
                { title: "User", kind: "name", cell: (client) => client.user || kNone },

                {
                  title: "Calls/s",
                  kind: "number",
                  sort: ["calls", "descending"],
                  cell: ({ calls }) => (
                    <span className="with-chart">
                      <Meter parts={[["live", calls / total.calls]]} />
                      <span>{decimal(Number(perSecond(calls).toPrecision(2)))}</span>
                    </span>
                  ),
                },
                {
                  title: "Bytes/s, in and out",
                  kind: "number",
                  sort: ["bytes", "descending"],
                  cell: (client) =>
                    [client.request_bytes, client.response_bytes]
                      .map((bytes) => size(Math.round(perSecond(bytes))))
                      .join(" / "),
                },
                { title: "Method", kind: "prose", cell: (client) => <span className="key">{client.method}</span> },
              ]}
            />
          );
        }}
      </Loaded>
    </Panel>
  );
}

export function ClusterPage() {
  const polled = useCluster();
  const cluster = polled.data;
  if (!cluster) return <MissingPage title="Cluster" from={polled} />;
  const self = memberName(cluster, cluster.answered_by);
  const hasTrouble = cluster.severity === "WARNING" || cluster.severity === "ERROR";
  return (
    <>
      <Verdict
        title="Cluster"
        tone={hasTrouble ? kTones[cluster.severity] : "good"}
        text={cluster.verdict}
        detail={
          cluster.outage
            ? withCode(outageRemedy(cluster))
            : `Cluster ${hexId(cluster.cluster_id)} has ${plural(cluster.members.length, "member")} and runs at cluster version ${cluster.cluster_version}.`
        }
      />
      <ClusterFigures cluster={cluster} />
      <Members cluster={cluster} />
      <Findings cluster={cluster} />
      <MemberPlots member={self} />
      <Clients member={self} />
    </>
  );
}
