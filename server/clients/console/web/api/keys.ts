// Single keys, by etcd's v3 gateway. Every write compares the revision that the user saw.
import type { Bytes } from "../text/escape";
import { ApiError, call, credentials, kCode } from "./client";
import { lacksLeader } from "./cluster";
import {
  addToId,
  bytes,
  type Decoded,
  encode,
  flag,
  type Id,
  id,
  list,
  message,
  number,
  oneOf,
  optional,
  text,
} from "./wire";

const keyValue = message({
  key: bytes,
  value: bytes,
  create_revision: id,
  mod_revision: id,
  version: number,
  lease: id,
});
export type KeyValue = Decoded<typeof keyValue> & {
  /** Set if `value` is not exactly what is stored, which happens only in v2. It is the true size. */
  storedBytes?: number;
};

/** Returns null if the key does not exist. Without a revision, it reads the newest. */
export async function readKey(request: { key: Bytes; revision?: Id; keys_only?: boolean }): Promise<KeyValue | null> {
  const range = { ...request, key: encode(request.key), serializable: await lacksLeader() };
  const answer = await call("/v3/kv/range", range, message({ kvs: list(keyValue) }));
  return answer.kvs[0] ?? null;
}

const kChangesMax = 10; // The caller asks for older ones.
const kHistoryBytesMax = 256 * 1024; // After so many bytes of values, likewise.

export interface KeyChange {
  pair: KeyValue;
  /** A revision at which `pair` can be read. Its own may be compacted. Undefined for the first of a history. */
  readAt?: Id;
  /** The value before. Undefined if `pair` created the key, or if a compaction has removed that value. */
  before?: Bytes;
}

/**
 * The changes that led to `newest`, newest first. They end at the key's creation, so no value is compared with that of
 * a deleted key of the same name. `next` is the revision at which older changes begin.
 */
export async function readChanges(newest: KeyValue): Promise<{ changes: KeyChange[]; next?: Id }> {
  const changes: KeyChange[] = [];
  let change: KeyChange = { pair: newest };
  for (let bytes = 0; changes.length < kChangesMax && bytes < kHistoryBytesMax;) {
    const readAt = addToId(change.pair.mod_revision, -1);
    const older =
      change.pair.version > 1 ? await readKey({ key: newest.key, revision: readAt }).catch(ifCompacted) : null;
    changes.push({ ...change, before: older?.value });
    if (!older) return { changes };
    bytes += older.value.length;
    change = { pair: older, readAt };
  }
  return { changes, next: change.readAt };
}

function ifCompacted(error: unknown): null {
  if (error instanceof ApiError && error.code === kCode.outOfRange) return null;
  throw error;
}

async function changeUnlessChanged(seen: Pick<KeyValue, "key" | "mod_revision">, operation: object): Promise<boolean> {
  const compare = { key: encode(seen.key), target: "MOD", result: "EQUAL", mod_revision: seen.mod_revision };
  return (await call("/v3/kv/txn", { compare: [compare], success: [operation] }, message({ succeeded: flag })))
    .succeeded;
}

/** Returns false, and writes nothing, if the key exists. */
export function createKey(key: Bytes, value: Bytes): Promise<boolean> {
  return changeUnlessChanged({ key, mod_revision: "0" }, { request_put: { key: encode(key), value: encode(value) } });
}

/** Keeps the lease. Returns false, and writes nothing, if the key has changed since `seen`. */
export function writeKey(seen: KeyValue, value: Bytes): Promise<boolean> {
  return changeUnlessChanged(seen, { request_put: { key: encode(seen.key), value: encode(value), lease: seen.lease } });
}

/** Returns false, and deletes nothing, if the key has changed since `seen`. */
export function deleteKey(seen: KeyValue): Promise<boolean> {
  return changeUnlessChanged(seen, { request_delete_range: { key: encode(seen.key) } });
}

const keyEvent = message({ type: oneOf("PUT", "DELETE"), kv: keyValue });
export type KeyEvent = Decoded<typeof keyEvent>;

const watchLine = message({
  result: message({
    header: message({ revision: id }),
    created: flag,
    canceled: flag,
    cancel_reason: text,
    events: list(keyEvent),
  }),
  error: optional(message({ code: number, message: text })),
});

/**
 * Streams the events of a key from `position.next` on, and advances that position. "0" means from now on.
 * The first call of `onEvents` has none, and says that the watch has begun.
 * Ends when the signal aborts or the connection breaks, and rejects if the server refuses the watch.
 */
export async function watchKey(
  key: Bytes,
  position: { next: Id },
  signal: AbortSignal,
  onEvents: (events: KeyEvent[]) => void,
): Promise<void> {
  const body = JSON.stringify({ create_request: { key: encode(key), start_revision: position.next } });
  for await (const line of streamLines("../v3/watch", { method: "POST", headers: credentials(), body, signal })) {
    const { result, error } = watchLine(JSON.parse(line));
    if (error) throw new ApiError(error.code, error.message);
    if (result.canceled)
      throw new ApiError(kCode.unknown, result.cancel_reason || "the next revision has been compacted");
    if (result.created && position.next === "0") position.next = addToId(result.header.revision, 1);
    for (const event of result.events) position.next = addToId(event.kv.mod_revision, 1);
    onEvents(result.events);
  }
}

async function* streamLines(url: string, init: RequestInit): AsyncGenerator<string, void, undefined> {
  try {
    const response = await fetch(url, init);
    if (!response.ok || !response.body) return;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let part = await reader.read(); !part.done; part = await reader.read()) {
      const lines = (rest + part.value).split("\n");
      rest = lines.pop() ?? "";
      yield* lines.filter((line) => line !== "");
    }
  } catch {
    // The caller opens the stream again. The polls report an outage or an expired login.
  }
}
