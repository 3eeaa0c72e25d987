// Single keys of etcd's v2 API, in the form of v3 keys. The index takes the place of the revision.
import { type Bytes, toBytes } from "../text/escape";
import { ApiError, kCode, send } from "./client";
import type { KeyValue } from "./keys";
import { readChildren } from "./listings";
import { id, message, name, number, text } from "./wire";

const kKeyNotFound = 100;
const kCompareFailed = 101;
const kKeyExists = 105;
const kNotAFile = 102;
const kNotADirectory = 104;

const answer = message({
  errorCode: number,
  message: text,
  cause: text,
  node: message({ value: name, createdIndex: id, modifiedIndex: id, ttl: number, expiration: name }),
});

function percentEncode(bytes: string): string {
  return bytes.replace(/[^\w/-]/g, (byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, "0")}`);
}

async function request(method: string, key: Bytes, query = "", body?: string) {
  // A browser would resolve such segments, and the request would leave /v2/keys.
  if (/(^|\/)\.\.?(\/|$)/.test(key)) throw new ApiError(kCode.notFound, "a v2 key cannot have . or .. as a segment");
  const headers = { "Content-Type": "application/x-www-form-urlencoded" };
  const { status, json } = await send(`/v2/keys/${percentEncode(key.replace(/^\/+/, ""))}?${query}`, {
    method,
    headers,
    body,
  });
  const result = answer(json);
  if (status < 300 || [kKeyNotFound, kCompareFailed, kKeyExists].includes(result.errorCode)) return result;
  if (result.errorCode === kNotAFile) throw new ApiError(kCode.unknown, "this is the name of a folder");
  if (result.errorCode === kNotADirectory)
    throw new ApiError(kCode.unknown, `${result.cause} is a key and not a folder`);
  // v2 gives this status for missing rights too. The shell's poll notices an expired token.
  if (status === 401 || status === 403) throw new ApiError(kCode.permissionDenied, result.message);
  throw new ApiError(status >= 500 ? kCode.unavailable : kCode.unknown, result.message);
}

/** The name under which v2 stores a key: with one slash before each segment. */
export function v2Path(key: Bytes): Bytes {
  return `/${key.split("/").filter(Boolean).join("/")}` as Bytes;
}

/** v2 answers in JSON, with the three bytes of U+FFFD for each byte that is not UTF-8. Only the true size reveals that. */
async function storedSizeOf({ key, mod_revision }: KeyValue): Promise<number> {
  const none = toBytes("");
  const prefix = v2Path(key);
  const [row] = (await readChildren({ prefix, contains: none, from: none, v2: true, flat: true, limit: 1 })).children;
  // If the key has changed meanwhile, this size is wrong, and so the value does not count as exact.
  return row?.key === prefix && row.mod_revision === mod_revision ? row.bytes - prefix.length : 0;
}

export async function readV2Key({ key }: { key: Bytes }): Promise<KeyValue | null> {
  const { errorCode, node } = await request("GET", key);
  if (errorCode !== 0) return null;
  const revisions = { create_revision: node.createdIndex, mod_revision: node.modifiedIndex };
  const pair = { key, value: toBytes(node.value), ...revisions, version: 0, lease: "0" };
  if (!node.value.includes("\ufffd")) return pair;
  const storedBytes = await storedSizeOf(pair);
  return storedBytes === pair.value.length ? pair : { ...pair, storedBytes };
}

/** Returns false, and writes nothing, if the key exists. */
export async function createV2Key(key: Bytes, value: Bytes): Promise<boolean> {
  return (await request("PUT", key, "prevExist=false", `value=${percentEncode(value)}`)).errorCode === 0;
}

/** Keeps the remaining time to live, which a plain write would remove. */
export async function writeV2Key(seen: KeyValue, value: Bytes): Promise<boolean> {
  const { ttl, expiration } = (await request("GET", seen.key)).node;
  const form = `value=${percentEncode(value)}${expiration ? `&ttl=${Math.max(ttl, 1)}` : ""}`;
  return (await request("PUT", seen.key, `prevIndex=${seen.mod_revision}`, form)).errorCode === 0;
}

export async function deleteV2Key(seen: KeyValue): Promise<boolean> {
  return (await request("DELETE", seen.key, `prevIndex=${seen.mod_revision}`)).errorCode === 0;
}
