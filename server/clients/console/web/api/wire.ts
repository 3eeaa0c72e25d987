// Reads the JSON of the gateway, which omits zeros and sends 64-bit numbers as strings. A message is described once, and
// the description gives both its decoder and its type. No other module sees the raw JSON.
// tests/console/test_schemas.py compares each description with its proto.
import { type Bytes, visible, visibleLines } from "../text/escape";

export type Decoder<Value> = (json: unknown) => Value;
export type Decoded<Of> = Of extends Decoder<infer Value> ? Value : never;

/** An id or a revision in decimal. It is never a JavaScript number, which has only 53 bits. */
export type Id = string;

export const id: Decoder<Id> = (json) => String(json ?? "0");
export const number: Decoder<number> = (json) => Number(json ?? 0);
export const flag: Decoder<boolean> = (json) => json === true;
export const bytes: Decoder<Bytes> = (json) => atob(String(json ?? "")) as Bytes;

/** A name that is sent back to the server. It must go through `visible` before it is shown. */
export const name: Decoder<string> = (json) => String(json ?? "");
/** Text that is only shown. Its hidden characters are already escaped. */
export const text: Decoder<string> = (json) => visible(name(json));
export const lines: Decoder<string> = (json) => visibleLines(name(json));

/**
 * The first value is the enum's zero, unless the schema leaves out a zero named *_UNSPECIFIED.
 * It also stands for values of a newer release.
 */
export function oneOf<Value extends string>(zero: Value, ...others: Value[]): Decoder<Value> {
  return (json) => others.find((value) => value === json) ?? zero;
}

export function list<Value>(item: Decoder<Value>): Decoder<Value[]> {
  return (json) => (Array.isArray(json) ? json.map((element) => item(element)) : []);
}

export function optional<Value>(present: Decoder<Value>): Decoder<Value | undefined> {
  return (json) => (json === undefined || json === null ? undefined : present(json));
}

export function message<Fields extends Record<string, Decoder<unknown>>>(
  fields: Fields,
): Decoder<{ [Field in keyof Fields]: Decoded<Fields[Field]> }> {
  return (json) => {
    const given = (json ?? {}) as Record<string, unknown>;
    const entries = Object.entries(fields).map(([field, decode]) => [field, decode(given[field])]);
    return Object.fromEntries(entries);
  };
}

export function encode(value: string): string {
  return btoa(value);
}

export function addToId(value: Id, amount: number): Id {
  return String(BigInt(value) + BigInt(amount));
}
