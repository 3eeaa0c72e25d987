// Single keys of etcd's v2 API, in the form of v3 keys. The index takes the place of the revision.
import { type Bytes, toBytes } from "../text/escape";
import { ApiError, askForLogin, kCode, send } from "./client";
import type { KeyValue } from "./keys";
import { id, message, name, number, text } from "./wire";

const kKeyNotFound = 100;
const kCompareFailed = 101;

const answer = message({
  errorCode: number,
  message: text,
  node: message({ value: name, createdIndex: id, modifiedIndex: id, ttl: number }),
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
  if (status < 300 || result.errorCode === kKeyNotFound || result.errorCode === kCompareFailed) return result;
  // v2 gives this status for missing rights too. The shell's poll notices an expired token.
  if (status === 401 && /token/.test(result.message)) askForLogin();
  if (status === 401 || status === 403) throw new ApiError(kCode.permissionDenied, result.message);
  throw new ApiError(status >= 500 ? kCode.unavailable : kCode.unknown, result.message);
}

export async function readV2Key({ key }: { key: Bytes }): Promise<KeyValue | null> {
  const { errorCode, node } = await request("GET", key);
  if (errorCode !== 0) return null;
  const revisions = { create_revision: node.createdIndex, mod_revision: node.modifiedIndex };
  return { key, value: toBytes(node.value), ...revisions, version: 0, lease: "0" };
}

/** Keeps the remaining time to live, which a plain write would remove. */
export async function writeV2Key(seen: KeyValue, value: Bytes): Promise<boolean> {
  const { ttl } = (await request("GET", seen.key)).node;
  const form = `value=${percentEncode(value)}${ttl > 0 ? `&ttl=${ttl}` : ""}`;
  return (await request("PUT", seen.key, `prevIndex=${seen.mod_revision}`, form)).errorCode === 0;
}

export async function deleteV2Key(seen: KeyValue): Promise<boolean> {
  return (await request("DELETE", seen.key, `prevIndex=${seen.mod_revision}`)).errorCode === 0;
}
