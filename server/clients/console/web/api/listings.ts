// Lists of keys, locks, leases and used space (rendezvous/inspect.proto).
import type { Bytes } from "../text/escape";
import { call } from "./client";
import { inspectTime } from "./cluster";
import { bytes, type Decoded, encode, flag, type Id, id, list, message, number, optional, text } from "./wire";

const child = message({
  key: bytes,
  is_directory: flag,
  keys: number,
  bytes: number,
  is_partial: flag,
  mod_revision: id,
  ttl_s: number,
});
export type Child = Decoded<typeof child>;

export function readChildren(request: {
  prefix: Bytes;
  contains: Bytes;
  from: Bytes;
  v2: boolean;
  flat: boolean;
  limit: number;
}) {
  const encoded = { prefix: encode(request.prefix), contains: encode(request.contains), from: encode(request.from) };
  return call(
    "/rallypoint/v1/inspect/keys",
    { ...request, ...encoded },
    message({ children: list(child), next: bytes }),
  );
}

const usage = message({
  key: bytes,
  is_directory: flag,
  keys: number,
  live_bytes: number,
  old_revisions: number,
  old_bytes: number,
});
const space = message({
  now: inspectTime,
  prefix: bytes,
  children: list(usage),
  total: usage,
  children_left_out: number,
  next: bytes,
  keys_in_store: number,
});
export type Space = Decoded<typeof space>;

export function readSpace({ prefix, from, v2 }: { prefix: Bytes; from: Bytes; v2: boolean }) {
  return call("/rallypoint/v1/inspect/space", { prefix: encode(prefix), from: encode(from), v2, limit: 50 }, space);
}

const lease = message({
  id,
  granted_ttl_s: number,
  ttl_s: number,
  keys: number,
  first_key: bytes,
  user: text,
  address: text,
  granted_unix_us: number,
});
export type Lease = Decoded<typeof lease>;

export function readLeases(request: { from: Bytes; id?: Id }) {
  const answer = message({ now: inspectTime, leases: list(lease), next: bytes, total: number });
  return call("/rallypoint/v1/inspect/leases", { ...request, from: encode(request.from), limit: 50 }, answer);
}

const party = message({ key: bytes, lease: optional(lease) });
export type Party = Decoded<typeof party>;

const lock = message({ name: bytes, holder: party, waiters: list(party), waiting: number });
const locks = message({ now: inspectTime, locks: list(lock), next: bytes });
export type Locks = Decoded<typeof locks>;

export function readLocks({ prefix, from }: { prefix: Bytes; from: Bytes }) {
  return call("/rallypoint/v1/inspect/locks", { prefix: encode(prefix), from: encode(from), limit: 50 }, locks);
}

export function readTorchRuns(request: { limit: number }) {
  const run = message({ name: bytes, backend: text, key: bytes, ttl_s: number });
  return call("/rallypoint/v1/inspect/torchruns", request, message({ runs: list(run), next: bytes }));
}
