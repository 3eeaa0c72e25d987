// Numbers as people read them. A no-break space joins a number and its unit.

export const kNone = "–";

const grouped = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const threeDigits = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });

export function count(value: number): string {
  return grouped.format(value);
}

export function decimal(value: number): string {
  return Math.abs(value) >= 100 ? count(value) : threeDigits.format(Math.round(value * 1000) / 1000);
}

export function plural(value: number, one: string, many = `${one}s`): string {
  return `${count(value)} ${value === 1 ? one : many}`;
}

/** Only a share of exactly 0 or 1 is shown as 0 % or 100 %. */
export function percent(share: number): string {
  if (share > 0 && share < 0.005) return "<1\u00a0%";
  return `${share < 1 ? Math.min(99, Math.round(share * 100)) : Math.round(share * 100)}\u00a0%`;
}

/** The units are decimal, as in the commands. */
export function size(bytes: number): string {
  const units = ["B", "kB", "MB", "GB", "TB"];
  let unit = 0;
  while (bytes >= 999.5 * 1000 ** unit && unit < units.length - 1) unit++;
  return `${decimal(bytes / 1000 ** unit)}\u00a0${units[unit]}`;
}

export function duration(ms: number): string {
  if (ms <= 0) return "0\u00a0s";
  if (ms < 999.5) return `${ms < 10 ? Number(ms.toPrecision(2)) : Math.round(ms)}\u00a0ms`;
  if (ms < 9950) return `${Number((ms / 1000).toFixed(1))}\u00a0s`;
  const seconds = Math.round(ms / 1000);
  if (seconds < 60) return `${seconds}\u00a0s`;
  if (seconds < 600) return twoUnits(seconds, 60, "min", "s");
  const minutes = Math.round(seconds / 60);
  if (minutes < 60) return `${minutes}\u00a0min`;
  if (minutes < 48 * 60) return twoUnits(minutes, 60, "h", "min");
  return `${count(minutes / (24 * 60))}\u00a0d`;
}

function twoUnits(value: number, base: number, large: string, small: string): string {
  const rest = value % base;
  return `${Math.floor(value / base)}\u00a0${large}${rest === 0 ? "" : `\u00a0${rest}\u00a0${small}`}`;
}

/** For ages, which change with each refresh: whole seconds are enough. */
export function age(ms: number): string {
  return duration(Math.round(ms / 1000) * 1000);
}

/** One unit is enough here, and keeps a column of such times quiet. */
export function ago(ms: number): string {
  if (ms < 1000) return "just now";
  if (ms < 120_000) return `${Math.floor(ms / 1000)}\u00a0s ago`;
  if (ms < 7_200_000) return `${Math.floor(ms / 60_000)}\u00a0min ago`;
  return `${duration(Math.floor(ms / 3_600_000) * 3_600_000)} ago`;
}

/** Returns "2026-03-01 14:05:09". */
export function dateAndTime(ms: number, isUtc: boolean): string {
  const shift = isUtc ? 0 : new Date(ms).getTimezoneOffset() * 60_000;
  return new Date(ms - shift).toISOString().slice(0, 19).replace("T", " ");
}

/** etcd's tools print the ids of members and leases in hexadecimal. */
export function hexId(id: string): string {
  return BigInt.asUintN(64, BigInt(id)).toString(16);
}

/** Adds a full stop to a phrase of the server. The first letter stays, because it may belong to a name. */
export function sentence(phrase: string): string {
  return phrase === "" || /[.!?]$/.test(phrase) ? phrase : `${phrase}.`;
}
