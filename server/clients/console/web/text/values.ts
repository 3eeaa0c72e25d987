// The formats in which a value is shown.
import { type Bytes, showKey, toText, visibleLines } from "./escape";

export type ValueFormat = "text" | "json" | "hex";

export function isJson(value: Bytes): boolean {
  try {
    return typeof JSON.parse(toText(value) ?? "") === "object";
  } catch {
    return false;
  }
}

/** Returns undefined for a binary value. */
export function textOf(value: Bytes): string | undefined {
  return value.includes("\0") ? undefined : toText(value);
}

export function bestFormat(value: Bytes): ValueFormat {
  if (isJson(value)) return "json";
  return textOf(value) === undefined ? "hex" : "text";
}

const kJoinerInWord = /([^\p{ASCII}\p{C}\p{Z}](?:\u200c|\u200d))(?=[^\p{ASCII}\p{C}\p{Z}])/u;

/** Like `visibleLines`, but keeps the joiners that belong to a Persian word or to an emoji. */
export function readableText(text: string): string {
  return text
    .split(kJoinerInWord)
    .map((part, index) => (index % 2 === 0 ? visibleLines(part) : part))
    .join("");
}

const kJsonToken = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
const kIndentMax = 20; // Deeper levels are not indented further, so that the output stays proportional to the input.

/** Indents the tokens and does not parse them, because JavaScript would round numbers above 2^53. */
export function indentJson(text: string): string {
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.max(0, Math.min(depth, kIndentMax)))}`;
  const parts = (text.match(kJsonToken) ?? []).map((token) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if (token === "{" || token === "[" || token === ",") return token + newLine();
    if (token === "}" || token === "]") return newLine() + token;
    return token === ":" ? ": " : token;
  });
  return parts.join("");
}

export function toHex(bytes: string): string {
  return Array.from(bytes, (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join(" ");
}

/** Returns undefined unless the text consists of pairs of hexadecimal digits and white space. */
export function fromHex(text: string): Bytes | undefined {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 !== 0 || /[^0-9a-f]/i.test(digits)) return undefined;
  return digits.replace(/../g, (pair) => String.fromCharCode(Number.parseInt(pair, 16))) as Bytes;
}

function hexDump(value: string): string {
  const lines = [];
  for (let offset = 0; offset < value.length; offset += 16) {
    const row = value.slice(offset, offset + 16);
    lines.push(`${offset.toString(16).padStart(6, "0")}  ${toHex(row).padEnd(47)}  ${row.replace(/[^ -~]/g, ".")}`);
  }
  return lines.join("\n");
}

/** Shows the first `bytesMax` bytes. */
export function showValue(value: Bytes, format: ValueFormat, bytesMax: number): string {
  const start = value.slice(0, bytesMax);
  if (format === "hex") return hexDump(start);
  const whole = toText(value);
  if (whole === undefined) return showKey(start);
  const text = toText(start) ?? whole.slice(0, bytesMax);
  return readableText(format === "json" && isJson(value) ? indentJson(text) : text);
}
