// Writes numbers, sizes, durations and times for people. A figure that is not known is a dash, never a zero.

/** @typedef {number | null | undefined} Figure */

export const UNKNOWN = "–";

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const THREE_DIGITS = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** @param {Figure} value */
export function count(value) {
  return typeof value === "number" ? WHOLE.format(value) : UNKNOWN;
}

/** Such as `12.3K`. @param {Figure} value */
export function compact(value) {
  if (typeof value !== "number") return UNKNOWN;
  return COMPACT.format(Math.abs(value) < 10 ? Math.round(value * 10) / 10 : value);
}

/**
 * Such as `1 topic` or `1,200 topics`.
 * @param {number} value
 * @param {string} noun
 */
export function plural(value, noun, nouns = `${noun}s`) {
  return `${count(value)} ${value === 1 ? noun : nouns}`;
}

/** @param {Figure} value */
export function bytes(value) {
  if (typeof value !== "number") return UNKNOWN;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  const scaled = value / 1024 ** power;
  return `${(power === 0 || scaled >= 100 ? WHOLE : THREE_DIGITS).format(scaled)} ${units[power]}`;
}

/** @param {Figure} value */
export function byteRate(value) {
  return typeof value === "number" ? `${bytes(value)}/s` : UNKNOWN;
}

/** @param {Figure} value */
export function rate(value) {
  return typeof value === "number" ? `${compact(value)}/s` : UNKNOWN;
}

/** Such as `350 ms`, `4.5 s` or `2 h 5 min`. @param {Figure} ms */
export function duration(ms) {
  if (typeof ms !== "number") return UNKNOWN;
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 10_000) return `${Math.round(ms / 100) / 10} s`;
  const seconds = Math.round(ms / 1000);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return twoUnits(seconds, 60, "min", "s");
  if (seconds < 86_400) return twoUnits(Math.floor(seconds / 60), 60, "h", "min");
  return twoUnits(Math.floor(seconds / 3600), 24, "d", "h");
}

/**
 * @param {number} value in the small unit
 * @param {number} perLarge
 * @param {string} large
 * @param {string} small
 */
function twoUnits(value, perLarge, large, small) {
  const rest = value % perLarge;
  return `${count(Math.floor(value / perLarge))} ${large}${rest === 0 ? "" : ` ${rest} ${small}`}`;
}

/** @param {number} value */
function twoDigits(value) {
  return String(value).padStart(2, "0");
}

/** The local time of day, such as `09:05:00`. @param {number} ms since 1970 */
export function clock(ms) {
  const date = new Date(ms);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(twoDigits).join(":");
}

/** The local date and time. A producer can set any timestamp, so one that is no date is shown as its number. @param {Figure} ms since 1970 */
export function time(ms) {
  if (typeof ms !== "number" || ms < 0) return UNKNOWN;
  const date = new Date(ms);
  if (Number.isNaN(date.getTime())) return String(ms);
  return `${date.getFullYear()}-${twoDigits(date.getMonth() + 1)}-${twoDigits(date.getDate())} ${clock(ms)}`;
}

/** The same with milliseconds. @param {Figure} ms since 1970 */
export function exactTime(ms) {
  const text = time(ms);
  return typeof ms === "number" && text.includes(":") ? `${text}.${String(ms % 1000).padStart(3, "0")}` : text;
}

/** The browser's offset from UTC, such as `UTC+01:00`. */
export function timeZone() {
  const minutes = -new Date().getTimezoneOffset();
  return minutes === 0 ? "UTC" : `UTC${minutes < 0 ? "−" : "+"}${twoDigits(Math.floor(Math.abs(minutes) / 60))}:${twoDigits(Math.abs(minutes) % 60)}`;
}

/** Begins the server's own words with a capital letter. Not for names. @param {string} text */
export function capital(text) {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Turns a state such as `partly-down` or `PreparingRebalance` into words. @param {string} state */
export function words(state) {
  return state.replace(/([a-z])([A-Z])/g, "$1 $2").replace(/(?<!under)[-_]/g, " ").toLowerCase();
}

/** A duration that is given in seconds. @param {Figure} value */
export function seconds(value) {
  return typeof value === "number" ? duration(value * 1000) : UNKNOWN;
}

/** Offsets have no separators, so that they can be pasted into a command. @param {Figure} value */
export function plain(value) {
  return typeof value === "number" ? String(value) : UNKNOWN;
}
