// A value in a text area, and back. A text area turns each carriage return into a line feed, and changes nothing else.
// So the usual line end of the value becomes a line feed, and any other carriage return becomes a visible sign.
// Both steps can be reversed, so the bytes that the user does not edit stay as they were.
import { type Bytes, toBytes, toText, visible } from "./escape";
import { fromHex, toHex } from "./values";

const kByteOrderMark = "\ufeff";
const kReturnSigns = ["↵", "¶", "⏎", "␍"]; // Not all fonts have the last ones.
const kLineEndNames = { "\r\n": "CRLF", "\r": "CR" };
const kNamedCharactersMax = 6;

interface TextForm {
  hasByteOrderMark: boolean;
  lineEnd: "\n" | "\r\n" | "\r";
  /** Stands for a carriage return that is no part of `lineEnd`. The value does not contain it. */
  returnSign?: string;
}

/** What a text area holds. Without a form, it is hexadecimal. */
export interface Field {
  typed: string;
  form?: TextForm;
}

export function hexField(value: Bytes): Field {
  return { typed: toHex(value) };
}

function lineEndOf(text: string): TextForm["lineEnd"] {
  if (!text.includes("\r") || /(^|[^\r])\n/.test(text)) return "\n";
  return text.includes("\n") ? "\r\n" : "\r";
}

/** Returns undefined unless the value is UTF-8 without unusual control characters. */
export function textField(value: Bytes): Field | undefined {
  const text = toText(value);
  if (text === undefined || /[^\P{Cc}\t\n\f\r]/u.test(text)) return undefined;
  const form: TextForm = { hasByteOrderMark: text.startsWith(kByteOrderMark), lineEnd: lineEndOf(text) };
  const typed = text.slice(form.hasByteOrderMark ? 1 : 0).replaceAll(form.lineEnd, "\n");
  if (!typed.includes("\r")) return { typed, form };
  const returnSign = kReturnSigns.find((sign) => !typed.includes(sign));
  if (returnSign === undefined) return undefined;
  return { typed: typed.replaceAll("\r", returnSign), form: { ...form, returnSign } };
}

/** Returns undefined if the field is not valid hexadecimal. */
export function bytesOf({ typed, form }: Field): Bytes | undefined {
  if (!form) return fromHex(typed);
  const lines = typed.replaceAll("\n", form.lineEnd);
  const text = form.returnSign ? lines.replaceAll(form.returnSign, "\r") : lines;
  return toBytes(form.hasByteOrderMark ? kByteOrderMark + text : text);
}

/** Tells what is saved although the field does not show it. */
export function describeField({ typed, form }: Field): string {
  if (!form) return "";
  const invisible = [...new Set(typed.match(/[\f\p{Cf}\p{Zl}\p{Zp}]/gu))].map(visible);
  const named =
    invisible.slice(0, kNamedCharactersMax).join(" ") + (invisible.length > kNamedCharactersMax ? " …" : "");
  return [
    form.hasByteOrderMark && "The byte order mark at the start is kept.",
    form.lineEnd !== "\n" && `Line ends are saved as ${kLineEndNames[form.lineEnd]}.`,
    form.returnSign && `${form.returnSign} stands for a carriage return.`,
    named && `The text has invisible characters, which are kept: ${named}`,
  ]
    .filter(Boolean)
    .join(" ");
}
