// Makes untrusted names safe to read and to paste. React renders them as text, so markup is harmless. What remains are
// characters that hide or reorder their neighbours, and characters that a shell would interpret.

/** A byte string: each character is one byte, as `atob` returns it. */
export type Bytes = string & { readonly isBytes: true };

const kHidden = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
const kShortEscapes: Record<string, string> = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

function hex(code: number, digits: number): string {
  return code.toString(16).padStart(digits, "0");
}

function escapeCharacter(character: string): string {
  const code = character.codePointAt(0) ?? 0;
  if (code > 0xffff) return `\\U${hex(code, 8)}`;
  return kShortEscapes[character] ?? (code < 0x80 ? `\\x${hex(code, 2)}` : `\\u${hex(code, 4)}`);
}

/** Shows control and direction characters as escapes. */
export function visible(text: string): string {
  return text.replace(kHidden, escapeCharacter);
}

/** Like `visible`, but keeps line breaks and tabs. */
export function visibleLines(text: string): string {
  return text.replace(kHidden, (character) => ("\n\t".includes(character) ? character : escapeCharacter(character)));
}

export function toBytes(text: string): Bytes {
  return Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("") as Bytes;
}

/** Returns undefined if the bytes are not UTF-8. */
export function toText(bytes: string): string | undefined {
  const array = new Uint8Array(bytes.length).map((_, index) => bytes.charCodeAt(index));
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(array);
  } catch {
    return undefined;
  }
}

function escapeBytes(bytes: string): string {
  return Array.from(bytes, (byte) => kShortEscapes[byte] ?? `\\x${hex(byte.charCodeAt(0), 2)}`).join("");
}

const kNotPlain = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -[\]-~]/g;

/** The form of a key in the page, in routes and in input fields. `parseKey` reverses it. */
export function showKey(key: string): string {
  return key.replace(kNotPlain, (sequence) => {
    if (sequence === "\\") return "\\\\";
    const text = toText(sequence);
    return text !== undefined && visible(text) === text ? text : escapeBytes(sequence);
  });
}

/** A backslash that begins no escape stands for itself. */
export function parseKey(text: string): Bytes {
  const short: Record<string, string> = { n: "\n", r: "\r", t: "\t", "\\": "\\" };
  return toBytes(text).replace(
    /\\(x[0-9a-fA-F]{2}|[nrt\\])/g,
    (_, code: string) => short[code] ?? String.fromCharCode(Number.parseInt(code.slice(1), 16)),
  ) as Bytes;
}

/** Quotes one argument for bash and zsh. */
export function quote(text: string): string {
  if (/^[\w@%+:,./-][\w@%+=:,./-]*$/.test(text)) return text;
  if (visible(text) === text) return `'${text.replaceAll("'", "'\\''")}'`;
  return quoteKey(toBytes(text));
}

export function quoteKey(key: Bytes): string {
  const text = toText(key);
  if (text !== undefined && visible(text) === text) return quote(text);
  return `$'${showKey(key).replaceAll("'", "\\'")}'`;
}
