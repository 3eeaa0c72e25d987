// What has changed between two values, in lines that fit on a page. The work is bounded, also for a megabyte.
import { diffArrays } from "diff";
import type { Bytes } from "./escape";
import { count, plural } from "./format";
import { indentJson, isJson, readableText, textOf, toHex } from "./values";

const kContextLines = 2;
const kBlockLinesMax = 40; // Of lines that were removed or added together. The others are only counted.
const kLinesMax = 200; // Further changes are left out.
const kContextCharacters = 100; // Around the changed part of a line. The rest is cut.
const kChangedCharactersMax = 1000;
const kChangedBytesMax = 256;
// The search for common lines can take minutes. Beyond these limits, all lines from the first change to the last count
// as replaced. A mismatch is expensive, because the library copies its path for each. They suffice for 200 changes.
const kComparisonsMax = 3_000_000;
const kMismatchesMax = 25_000;

export interface DifferenceLine {
  kind: "same" | "removed" | "added" | "note";
  /** Ready to be shown: the text before the changed part, that part, and the text after it. */
  parts: [string, string?, string?];
}

function note(text: string): DifferenceLine {
  return { kind: "note", parts: [text] };
}

/** How many elements both have in common at the start, and then at the end. */
function commonEnds(a: ArrayLike<string>, b: ArrayLike<string>): [number, number] {
  const most = Math.min(a.length, b.length);
  let start = 0;
  let end = 0;
  while (start < most && a[start] === b[start]) start++;
  while (start + end < most && a[a.length - 1 - end] === b[b.length - 1 - end]) end++;
  return [start, end];
}

interface Block {
  value: string[];
  added?: boolean;
  removed?: boolean;
}

function blocksOf(before: string[], after: string[]): Block[] {
  const [start, end] = commonEnds(before, after);
  const old = before.slice(start, before.length - end);
  const fresh = after.slice(start, after.length - end);
  let comparisons = 0;
  let mismatches = 0;
  // This release of the library has no limit of its own.
  const comparator = (a: string, b: string) => {
    if (++comparisons > kComparisonsMax || (a !== b && ++mismatches > kMismatchesMax))
      throw new RangeError("too many differences");
    return a === b;
  };
  let middle: Block[] = [
    { value: old, removed: true },
    { value: fresh, added: true },
  ];
  try {
    if (old.length > 0 && fresh.length > 0) middle = diffArrays(old, fresh, { comparator });
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
  }
  return [{ value: before.slice(0, start) }, ...middle, { value: before.slice(before.length - end) }].filter(
    (block) => block.value.length > 0,
  );
}

/** Moves an index that would split a surrogate pair. */
function boundary(text: string, index: number, direction: 1 | -1): number {
  return /[\udc00-\udfff]/.test(text.charAt(index)) ? index + direction : index;
}

function head(text: string, length: number): string {
  return text.length > length ? `${text.slice(0, boundary(text, length, -1))}…` : text;
}

function tail(text: string, length: number): string {
  return text.length > length ? `…${text.slice(boundary(text, text.length - length, 1))}` : text;
}

/** Marks what differs from `other`, the line that replaces it or that it replaces. */
function shownLine(kind: DifferenceLine["kind"], line: string, other?: string): DifferenceLine {
  const text = line.replace(/\n$/, "");
  if (other === undefined) {
    return {
      kind,
      parts: [readableText(head(text, kind === "same" ? 2 * kContextCharacters : kChangedCharactersMax))],
    };
  }
  const [start, end] = commonEnds(text, other.replace(/\n$/, ""));
  const from = boundary(text, start, -1);
  const to = boundary(text, text.length - end, 1);
  return {
    kind,
    parts: [
      readableText(tail(text.slice(0, from), kContextCharacters)),
      readableText(head(text.slice(from, to), kChangedCharactersMax)),
      readableText(head(text.slice(to), kContextCharacters)),
    ],
  };
}

function sameLines(lines: string[], isFirst: boolean, isLast: boolean): DifferenceLine[] {
  const shown = (some: string[]) => some.map((line) => shownLine("same", line));
  const first = isFirst ? 0 : kContextLines;
  const last = isLast ? 0 : kContextLines;
  const hidden = lines.length - first - last;
  if (hidden <= 1) return shown(lines);
  return [...shown(lines.slice(0, first)), note(plural(hidden, "equal line")), ...shown(lines.slice(first + hidden))];
}

function changedLines({ value, added }: Block, counterpart?: Block): DifferenceLine[] {
  const kind = added ? "added" : "removed";
  const others = (counterpart?.added || counterpart?.removed) && counterpart.value.length === value.length;
  const lines = value
    .slice(0, kBlockLinesMax)
    .map((line, index) => shownLine(kind, line, others ? counterpart.value[index] : undefined));
  return value.length > lines.length
    ? [...lines, note(plural(value.length - lines.length, `more ${kind} line`))]
    : lines;
}

function textDifferences(before: string, after: string): DifferenceLine[] {
  const linesOf = (text: string) => text.match(/[^\n]*\n|[^\n]+/g) ?? [];
  const blocks = blocksOf(linesOf(before), linesOf(after));
  const lines: DifferenceLine[] = [];
  for (const [index, block] of blocks.entries()) {
    if (lines.length >= kLinesMax) return [...lines, note("Further changes are not shown.")];
    if (block.added || block.removed) lines.push(...changedLines(block, blocks[block.added ? index - 1 : index + 1]));
    else lines.push(...sameLines(block.value, index === 0, index === blocks.length - 1));
  }
  if (before !== "" && after !== "" && before.endsWith("\n") !== after.endsWith("\n"))
    lines.push(note(`The line feed at the end was ${after.endsWith("\n") ? "added" : "removed"}.`));
  return lines;
}

function byteDifferences(before: Bytes, after: Bytes): DifferenceLine[] {
  const [start, end] = commonEnds(before, after);
  const changed = (kind: "removed" | "added", value: Bytes): DifferenceLine[] => {
    const bytes = value.slice(start, value.length - end);
    const more = bytes.length > kChangedBytesMax ? ` … (${count(bytes.length)} bytes)` : "";
    return bytes === "" ? [] : [{ kind, parts: [toHex(bytes.slice(0, kChangedBytesMax)) + more] }];
  };
  const same = (bytes: number) => (bytes > 0 ? [note(plural(bytes, "equal byte"))] : []);
  return [...same(start), ...changed("removed", before), ...changed("added", after), ...same(end)];
}

export function differences(before: Bytes, after: Bytes): DifferenceLine[] {
  if (before === after) return [note(after === "" ? "The value is empty." : "The same value was written again.")];
  const old = textOf(before);
  const fresh = textOf(after);
  if (old === undefined || fresh === undefined) return byteDifferences(before, after);
  // Programs write JSON in one line. It is indented, unless that would hide the change.
  if (!/\n./.test(old) && !/\n./.test(fresh) && isJson(before) && isJson(after)) {
    const [oldJson, freshJson] = [indentJson(old), indentJson(fresh)];
    if (oldJson !== freshJson) return textDifferences(oldJson, freshJson);
  }
  return textDifferences(old, fresh);
}
