// The cluster as the answering member sees it, and who the user is (rendezvous/inspect.proto).
import { createContext, useContext } from "react";
import { hexId } from "../text/format";
import { call, NoLeaderError } from "./client";
import type { Polled } from "./poll";
import { type Decoded, type Decoder, flag, type Id, id, list, message, name, number, oneOf, text } from "./wire";

export const inspectTime = message({ unix_us: number });

const severity = oneOf("OK", "NOTE", "WARNING", "ERROR");
export type Severity = Decoded<typeof severity>;

const member = message({
  id,
  name: text,
  client_urls: list(name),
  role: oneOf("ROLE_UNSPECIFIED", "LEADER", "FOLLOWER", "LEARNER"),
  state: oneOf("DOWN", "UP", "SILENT"),
  down_us: number,
  was_never_up: flag,
  problem: text,
  entries_behind: number,
  sync_p99_us: number,
  round_trip_us: number,
  release: text,
  uptime_s: number,
  db_bytes: number,
  connections: number,
  certificates: list(message({ use: text, expires_in_s: number })),
});
export type Member = Decoded<typeof member>;

const cluster = message({
  now: inspectTime,
  cluster_id: id,
  answered_by: id,
  leader_id: id,
  term: id,
  cluster_version: number,
  severity,
  verdict: text,
  outage: text,
  may_fail: number,
  members: list(member),
  alarms: list(message({ member_id: id, type: text, remedy: text })),
  findings: list(message({ severity, check: text, member_id: id, text, remedy: text })),
  storage: message({
    quota_bytes: number,
    live_bytes: number,
    old_bytes: number,
    keys: number,
    leases: number,
    revision: id,
    compacted_revision: id,
    job_bytes: number,
    worker_store_bytes: number,
    v2_keys: number,
  }),
  has_authentication: flag,
  user: text,
  is_root: flag,
});
export type Cluster = Decoded<typeof cluster>;

let newestView: Promise<Cluster> | undefined;

export function readCluster(request: object): Promise<Cluster> {
  newestView = call("/rallypoint/v1/inspect/cluster", request, cluster);
  return newestView;
}

/** By the newest answer. A new tab asks first, so that no read waits for a leader that is not there. */
export async function lacksLeader(): Promise<boolean> {
  const view = await (newestView ?? readCluster({})).catch(() => undefined);
  return view?.leader_id === "0";
}

/** For a read that needs a leader. Without one it fails at once, because all other requests of the tab would wait for it. */
export async function callWithLeader<Value>(path: string, request: object, decode: Decoder<Value>): Promise<Value> {
  if (await lacksLeader()) throw new NoLeaderError();
  return call(path, request, decode);
}

/** The server's text of an outage begins with its verdict. This is the rest. */
export function outageRemedy({ outage, verdict }: Cluster): string {
  return outage.replace(verdict, "").trim();
}

/** The shell polls the cluster once for all components. */
export const ClusterContext = createContext<Polled<Cluster>>({});

export function useCluster(): Polled<Cluster> {
  return useContext(ClusterContext);
}

export function memberName({ members }: Cluster, memberId: Id): string {
  return members.find((candidate) => candidate.id === memberId)?.name || hexId(memberId);
}

/** Returns undefined without a quota. */
export function quotaShare({ storage }: Cluster): number | undefined {
  return storage.quota_bytes === 0 ? undefined : (storage.live_bytes + storage.old_bytes) / storage.quota_bytes;
}

/** The first client URL that a browser can open. Any other scheme, such as javascript:, must never become a link. */
export function webUrl({ client_urls }: Member): string | undefined {
  return client_urls.find((url) => /^https?:\/\/[\w.:[\]-]+\/?$/.test(url))?.replace(/\/$/, "");
}

export function otherConsoles(view: Cluster): { member: Member; url: string }[] {
  return view.members
    .filter((other) => other.id !== view.answered_by && other.state === "UP" && webUrl(other))
    .map((other) => ({ member: other, url: `${webUrl(other)}/console/` }));
}

/** The answering member's URL for commands. Behind a proxy, the page's own address would not serve gRPC. */
export function endpoint(view: Cluster | undefined): string {
  const self = view?.members.find((candidate) => candidate.id === view.answered_by);
  const advertised = self && webUrl(self);
  const isUsable = advertised && !/\/\/(0\.0\.0\.0|\[::\])/.test(advertised);
  return isUsable ? advertised : location.origin;
}

const client = message({
  user: text,
  address: text,
  method: text,
  calls: number,
  request_bytes: number,
  response_bytes: number,
});

export function readClients(request: { limit: number; by_bytes: boolean }) {
  return call(
    "/rallypoint/v1/inspect/clients",
    request,
    message({ window_us: number, clients: list(client), total: client }),
  );
}
