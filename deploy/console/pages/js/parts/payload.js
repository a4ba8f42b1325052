// Shows the bytes of a key, a value or a header as JSON, text or hex.
// JSON is laid out token by token and never parsed, so large numbers, repeated keys and a value that was cut off stay as they are.

import { h } from "../core/dom.js";

/** @import { Child } from "../core/dom.js" */
/** @import { Payload } from "../../../types/api-records.js" */
/** @typedef {"json" | "text" | "hex"} Format */

const PREVIEW_CHARACTERS = 200;
/** Longer JSON gets no colours, because each token would be an element. */
const MOST_COLOURED_CHARACTERS = 30_000;
/** Deeper levels are not indented further, or a value full of brackets would grow to gigabytes of blanks. */
const MOST_INDENTS = 16;
const TOKEN = /"(?:[^"\\]|\\[^])*(?:"|\\?$)|[{[]\s*[}\]]|[{}[\],:]|[^\s{}[\],:"]+/g;

/** Control characters, and those that turn the direction of writing, would be invisible or would garble what follows. @param {string} text */
export function visible(text) {
  return text.replace(/[^\P{Cc}\n\t]|\p{Bidi_Control}/gu, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** @param {Payload} payload */
function octets({ text, hex }) {
  return text === null ? (hex?.match(/../g) ?? []).map((digits) => parseInt(digits, 16)) : Array.from(new TextEncoder().encode(text));
}

/** @param {number[]} some */
function hexDigits(some) {
  return some.map((octet) => octet.toString(16).padStart(2, "0")).join(" ");
}

/**
 * The beginning, for one line of a table.
 * @param {Payload | null} payload
 * @param {Format} format
 */
export function preview(payload, format) {
  if (payload === null || payload.size === 0) return h("i.faint", null, payload === null ? "null" : "empty");
  const { text, hex } = payload;
  if (text !== null && format !== "hex") return visible(text.slice(0, PREVIEW_CHARACTERS));
  return h("span.muted", null, hexDigits(octets({ ...payload, text: text?.slice(0, PREVIEW_CHARACTERS / 3) ?? null, hex: hex?.slice(0, PREVIEW_CHARACTERS) ?? null })));
}

/**
 * For a header, which is too short for a dump with addresses.
 * @param {Payload | null} payload
 * @param {Format} format
 */
export function inline(payload, format) {
  if (payload === null || payload.size === 0) return preview(payload, format);
  return [payload.text === null || format === "hex" ? h("span.muted", null, hexDigits(octets(payload))) : visible(payload.text), payload.truncated && "…"];
}

/**
 * All that the server has sent. Bytes that are not UTF-8 are always hex, and text that is not JSON is always text.
 * @param {Payload | null} payload
 * @param {Format} format
 * @returns {Child}
 */
export function whole(payload, format) {
  if (payload === null || payload.size === 0) return preview(payload, format);
  if (payload.text === null || format === "hex") return hexDump(octets(payload));
  return format === "json" && isJson(payload.text, payload.truncated) ? layOut(payload.text) : visible(payload.text);
}

/**
 * @param {string} text
 * @param {boolean} isCutOff
 */
function isJson(text, isCutOff) {
  if (isCutOff) return /^\s*(\[\s*)*(\{\s*"|\[\s*["\d-])/.test(text);
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** @param {string} text */
function layOut(text) {
  const tokens = text.match(TOKEN) ?? [];
  const isColoured = text.length <= MOST_COLOURED_CHARACTERS;
  let depth = 0;
  const newLine = (/** @type {number} */ change) => `\n${"  ".repeat(Math.min(MOST_INDENTS, (depth = Math.max(0, depth + change))))}`;
  const pieces = tokens.map((token, index) => {
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    if (token === ",") return token + newLine(0);
    if (token === ":") return ": ";
    if (!isColoured) return visible(token);
    return h("span", { class: tokens[index + 1] === ":" ? "json-name" : token.startsWith('"') ? "json-string" : "json-literal" }, visible(token));
  });
  return isColoured ? pieces : pieces.join("");
}

/** @param {number[]} all */
function hexDump(all) {
  const lines = [];
  for (let at = 0; at < all.length; at += 16) {
    const line = all.slice(at, at + 16);
    const letters = line.map((octet) => (octet >= 0x20 && octet < 0x7f ? String.fromCharCode(octet) : "·")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${hexDigits(line).padEnd(47)}  ${letters}`);
  }
  return h("span.hex", null, lines.join("\n"));
}
