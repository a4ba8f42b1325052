// Requests to the console's server. Every failure becomes a `Failure`, and every request ends.

import { queryString } from "./router.js";

/** @import * as Core from "../../../types/api-core.js" */
/** @import * as Records from "../../../types/api-records.js" */

/**
 * The answer to a GET of each path.
 * @typedef {{
 *   session: Core.Session, status: Core.Status, map: Core.ClusterMap, loss: Core.LossAnswer, topics: Core.Topics, topic: Core.Topic,
 *   configs: Core.Configs, groups: Core.Groups, group: Core.Group, brokers: Core.Brokers, history: Core.History,
 *   record: Records.RecordView, actions: Records.ActionList, links: Records.LinkList, link: Records.Link, backup: Records.BackupStatus,
 *   "backup/window": Records.BackupWindow, transactions: Records.TransactionList, transaction: Records.TransactionDetails,
 *   users: Records.UserList, acls: Records.AclList, quotas: Records.QuotaList, "deleted-topics": Records.DeletedTopicList,
 *   events: Records.EventList,
 * }} Gets
 */

/**
 * The body and the answer of a POST to each path.
 * @typedef {{
 *   login: [Core.LoginRequest, Core.Session], logout: [Record<string, never>, Core.Session],
 *   records: [Records.RecordsRequest, Records.RecordsPage], "records/tail": [Records.RecordsRequest, Records.TailPage],
 *   "actions/plan": [Records.ActionRequest, Records.Plan], "actions/apply": [Records.ActionRequest, Records.Outcome],
 * }} Posts
 */

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */

/** Longer than the server waits for the cluster, so that its more exact error comes first. */
const TIMEOUT_MS = 60_000;

/** Tells whoever listens that the server has asked for a login. */
export const loginNeeded = new EventTarget();

export class Failure extends Error {
  /**
   * @param {Core.ErrorBody["error"]["kind"] | "no-answer"} kind
   * @param {string} message
   * @param {string | null} [field]
   */
  constructor(kind, message, field = null) {
    super(message);
    this.kind = kind;
    this.field = field;
  }

  /** Anything else that was thrown is a bug in these pages, and is shown as well. @param {unknown} thrown */
  static from(thrown) {
    return thrown instanceof Failure ? thrown : new Failure("internal", String(thrown));
  }

  /** Whether what was known before may still be true. */
  get isPassing() {
    return ["no-answer", "unreachable", "busy", "internal"].includes(this.kind);
  }
}

/**
 * @template {keyof Gets} Path
 * @param {Path} path
 * @param {Query} [query]
 * @param {AbortSignal} [signal]
 * @returns {Promise<Gets[Path]>}
 */
export function get(path, query = {}, signal) {
  return request(path + queryString(query), {}, signal);
}

/**
 * @template {keyof Posts} Path
 * @param {Path} path
 * @param {Posts[Path][0]} body
 * @param {AbortSignal} [signal]
 * @returns {Promise<Posts[Path][1]>}
 */
export function post(path, body, signal) {
  return request(path, { method: "POST", headers: { "X-Seawall-Console": "1", "Content-Type": "application/json" }, body: JSON.stringify(body) }, signal);
}

/**
 * @param {string} path
 * @param {RequestInit} init
 * @param {AbortSignal | undefined} signal
 */
async function request(path, init, signal) {
  let response, text;
  try {
    response = await fetch(`api/${path}`, { ...init, signal: AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), ...(signal ? [signal] : [])]) });
    text = await response.text();
  } catch {
    throw new Failure("no-answer", "The console's server does not answer.");
  }
  if (!response.headers.get("Content-Type")?.includes("json")) {
    throw new Failure("no-answer", `The answer did not come from the console's server. Its status is ${response.status}.`);
  }
  // Producer ids have 63 bits, which a number would round. Within a string the quotes are escaped, so this matches only the field.
  const body = JSON.parse(text.replace(/([{,]"producer_id":)(-?\d+)/g, '$1"$2"'));
  if (response.ok) return body;
  const { kind, message, field } = /** @type {Core.ErrorBody} */ (body).error;
  if (kind === "login" && path !== "login") loginNeeded.dispatchEvent(new Event("needed"));
  throw new Failure(kind, message, field);
}
