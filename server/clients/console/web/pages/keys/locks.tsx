// Who holds which lock, and the leases that locks rest on.
import { type Lease, type Locks, type Party, readLeases, readLocks } from "../../api/listings";
import { usePoll } from "../../api/poll";
import { Chip, Filter, Pager } from "../../components/controls";
import { KeyLink } from "../../components/links";
import { Loaded } from "../../components/panel";
import { RallypointCommand } from "../../components/rallypoint_command";
import { Table } from "../../components/table";
import { Time } from "../../components/time";
import { Verdict } from "../../components/verdict";
import { link, useRoute } from "../../state/route";
import { showKey } from "../../text/escape";
import { count, duration, hexId, kNone, plural } from "../../text/format";
import { KeysPanel, useKeyRoute } from "./frame";

function grantee({ user, address }: Lease): string {
  return [user, address].filter(Boolean).join(" at ");
}

function partyName({ lease, key }: Party): string {
  if (!lease) return `the key ${showKey(key)}, which has no lease`;
  return grantee(lease) || `the lease ${hexId(lease.id)}`;
}

function LeaseLink({ lease }: { lease?: Lease }) {
  if (!lease) return <>{kNone}</>;
  return (
    <a className="key" href={link("keys", { tab: "leases", lease: lease.id })}>
      {hexId(lease.id)}
    </a>
  );
}

function LocksVerdict({ locks, next }: Locks) {
  const [busiest] = [...locks].sort((one, other) => other.waiting - one.waiting);
  if (!busiest)
    return <Verdict title="Locks" tone="good" text={next ? "No lock was found so far." : "No lock is held."} />;
  const waiters = busiest.waiting === 0 ? "nobody waits" : plural(busiest.waiting, "waits", "wait");
  return (
    <Verdict
      title="Locks"
      tone="note"
      text={`${showKey(busiest.name)} is held by ${partyName(busiest.holder)}; ${waiters}.`}
      detail={`${next ? "At least " : ""}${plural(locks.length, "lock or election is", "locks or elections are")} held. A holder is named by the client that asked for its lease.`}
    />
  );
}

export function LockList() {
  const { prefix, from } = useKeyRoute();
  const polled = usePoll(readLocks, { prefix, from });
  return (
    <>
      {polled.data ? (
        <LocksVerdict {...polled.data} />
      ) : (
        <Verdict title="Locks" tone="neutral" text="Locks" detail="…" />
      )}
      <KeysPanel tab="locks" tools={<Filter label="Prefix" parameter="prefix" />}>
        <Loaded from={polled}>
          {({ locks, now, next }) => (
            <>
              <Table
                label="Locks"
                rows={locks}
                rowKey={(lock) => lock.name}
                view={polled.view}
                empty={
                  next
                    ? "The keys that were visited so far have no lock. The next page goes on."
                    : "Locks and elections appear here while a client holds them."
                }
                columns={[
                  {
                    title: "Lock",
                    kind: "name",
                    cell: (lock) => (
                      <a
                        className="key"
                        href={link("keys", { prefix: showKey(lock.name), key: showKey(lock.holder.key), view: "flat" })}
                      >
                        {showKey(lock.name)}
                      </a>
                    ),
                  },
                  {
                    title: "Holder",
                    kind: "name",
                    cell: (lock) => partyName(lock.holder),
                  },
                  { title: "Waiting", kind: "number", cell: (lock) => count(lock.waiting) },

                  { title: "Lease", cell: (lock) => <LeaseLink lease={lock.holder.lease} /> },
                  {
                    title: "Granted",
                    kind: "number",
                    cell: (lock) => <Time us={lock.holder.lease?.granted_unix_us ?? 0} nowUs={now.unix_us} />,
                  },
                  {
                    title: "Expires in",
                    kind: "number",
                    cell: ({ holder }) => (holder.lease ? duration(holder.lease.ttl_s * 1000) : "never"),
                  },
                  { title: "Next in line", kind: "prose", cell: (lock) => lock.waiters.map(partyName).join(", ") },
                ]}
              />
              <Pager next={showKey(next)} />
            </>
          )}
        </Loaded>
      </KeysPanel>
    </>
  );
}

export function LeaseList() {
  const { from } = useKeyRoute();
  const id = /^-?\d+$/.exec(useRoute().parameters.lease ?? "")?.[0];
  const polled = usePoll(readLeases, { from, id });
  const { leases = [], total = 0, next = "" } = polled.data ?? {};
  const ofAll =
    total > 0
      ? `${plural(total, "lease is", "leases are")} alive.`
      : `You may see ${next ? "at least " : ""}${plural(leases.length, "lease")}.`;
  const ofOne =
    id &&
    `The lease ${hexId(id)} ${leases[0] ? `has ${plural(leases[0].keys, "key")}` : "has ended, or you may not see it"}.`;
  const text = ofOne || (leases.length === 0 && !next && !from ? "There is no lease." : ofAll);
  return (
    <>
      <Verdict
        title="Leases"
        tone={polled.data ? "note" : "neutral"}
        text={polled.data ? text : "Leases"}
        detail="The keys of a lease are deleted when its client stops renewing it."
      />
      <KeysPanel tab="leases" tools={id && <Chip parameter="lease">{hexId(id)}</Chip>}>
        <Loaded from={polled}>
          {({ now }) => (
            <>
              <Table
                label="Leases"
                rows={leases}
                rowKey={(lease) => lease.id}
                view={polled.view}
                empty="Leases appear here while clients renew them."
                columns={[
                  { title: "Lease", cell: (lease) => <LeaseLink lease={lease} /> },
                  { title: "Granted to", kind: "name", cell: (lease) => grantee(lease) || kNone },
                  { title: "Keys", kind: "number", cell: (lease) => count(lease.keys) },

                  {
                    title: "Granted",
                    kind: "number",
                    cell: (lease) => <Time us={lease.granted_unix_us} nowUs={now.unix_us} />,
                  },
                  { title: "Time to live", kind: "number", cell: (lease) => duration(lease.granted_ttl_s * 1000) },
                  { title: "Expires in", kind: "number", cell: (lease) => duration(lease.ttl_s * 1000) },
                  {
                    title: "First key",
                    kind: "prose",
                    cell: (lease) => lease.first_key && <KeyLink name={lease.first_key} />,
                  },
                ]}
              />
              <Pager next={showKey(next)} />
              {id && leases.length > 0 && (
                <div className="panel-foot">
                  End it, and delete its keys, with <RallypointCommand words={`lease revoke ${hexId(id)}`} />
                </div>
              )}
            </>
          )}
        </Loaded>
      </KeysPanel>
    </>
  );
}
