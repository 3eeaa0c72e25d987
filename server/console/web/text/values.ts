// The formats in which a value is shown and edited.
import { type Bytes, showKey, toText, visibleLines } from "./escape";

export type ValueFormat = "text" | "json" | "hex";

/** Text that a text area returns unchanged. It would turn a carriage return into a line feed. */
export function editableText(value: Bytes): string | undefined {
  const text = toText(value);
  return text !== undefined && visibleLines(text) === text ? text : undefined;
}

export function isJson(value: Bytes): boolean {
  try {
    return typeof JSON.parse(toText(value) ?? "") === "object";
  } catch {
    return false;
  }
}

export function bestFormat(value: Bytes): ValueFormat {
  if (isJson(value)) return "json";
  return toText(value) === undefined || value.includes("\0") ? "hex" : "text";
}

const kJsonToken = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
const kIndentMax = 20; // Deeper levels are not indented further, so that the output stays proportional to the input.

/** Indents the tokens and does not parse them, because JavaScript would round numbers above 2^53. */
function indentJson(text: string): string {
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
  return visibleLines(format === "json" && isJson(value) ? indentJson(text) : text);
}
