// The console's API for records, actions, links, the backup, transactions, access rules and events.
// Errors have the same shape as those of all other routes. Times are in ms since 1970.

// ---------------------------------------------------------------- Records

/**
 * POST api/records: one bounded step of reading. It changes nothing, and also works with --read-only.
 * A step returns after about half a second, perhaps with fewer records than `limit`, or none. Repeat it with the `cursor` of the
 * answer (and `limit` lowered by what you have) until the page is full or `cursor` is null. To cancel, stop asking.
 */
export interface RecordsRequest {
  topic: string;
  /** Absent: all partitions, merged by time. */
  partition?: number;
  /**
   * "latest" (the default) lists the newest record first. Anything else lists forwards from there: "earliest", an offset, "-2h",
   * "@MS" or "2026-11-21T10:00:00" (UTC).
   */
  from?: string;
  /** Text to find in keys, values and headers. The case of ASCII letters is ignored. */
  search?: string;
  /** Leave out the records of open and aborted transactions. */
  committed_only?: boolean;
  /** 1 to 200; the default is 50. */
  limit?: number;
  /** From the last answer. Repeat the other fields unchanged. */
  cursor?: string;
}

export interface RecordsPage {
  records: RecordView[];
  /** Null: there is nothing more. */
  cursor: string | null;
  /** Progress since the first step, counted in offsets. */
  offsets_done: number;
  offsets_total: number;
  /** Read in this step. */
  bytes_read: number;
  /** What this step had to leave out, as sentences. Keep showing those of earlier steps. */
  problems: string[];
}

/**
 * POST api/records/tail, with a RecordsRequest whose `from` is ignored. Without a cursor it returns the newest records, and with one
 * those that were written since, newest first. Ask once a second, and put the records on top.
 */
export interface TailPage {
  records: RecordView[];
  cursor: string;
  /** Offsets that were passed over, because more was written than one answer holds. */
  skipped: number;
  /** A log has lost records, so the tail began again. Drop the records of all earlier answers. */
  restarted: boolean;
  /** What this answer lacks. */
  problems: string[];
}

/**
 * GET api/record?topic=&partition=&offset= returns one record with up to 256 KiB of its value; lists have 2 KiB.
 * GET api/record/download?topic=&partition=&offset=&part=value|key returns all bytes as an attachment.
 */
export interface RecordView {
  /** With `&identity=`, both requests fail if another record has taken the offset. */
  identity: string;
  partition: number;
  offset: number;
  timestamp: number;
  key: Payload | null;
  /** Null: a tombstone. */
  value: Payload | null;
  /** The first of `header_count`. */
  headers: { key: string; value: Payload | null }[];
  header_count: number;
}

/** The beginning of some bytes. Exactly one of `text` and `hex` is not null. */
export interface Payload {
  /** Of all bytes. */
  size: number;
  truncated: boolean;
  /** If they are UTF-8 without a zero byte. */
  text: string | null;
  /** Two digits for each byte, without blanks. */
  hex: string | null;
}

// ---------------------------------------------------------------- Actions

/** GET api/actions: the forms of all actions. The list is empty with --read-only. */
export interface ActionList {
  actions: Action[];
}

/** Each is followed by the names of its fields. A page fills in those that it knows, such as `topic`. */
export type ActionId =
  | "topic.create" // topic partitions replicas survive configs
  | "topic.configure" // topic configs unset
  | "topic.add-partitions" // topic partitions
  | "topic.set-replicas" // topic replicas
  | "topic.trim" // topic partition before
  | "topic.delete" // topic
  | "topic.restore" // topic (the name or id of a deleted one) new_name allow_incomplete_copy
  | "record.produce" // topic key value headers partition tombstone
  | "group.reset" // group to shift_by topics
  | "group.delete" // group
  | "broker.drain" // broker
  | "broker.undrain" // broker
  | "balancer.pause"
  | "balancer.resume"
  | "link.pause" // link
  | "link.resume" // link
  | "transaction.abort" // transactional_id
  | "user.set" // user password
  | "user.remove" // user
  | "acl.add" // principal effect operation resource pattern name host (the fields of an Acl)
  | "acl.remove" // the same
  | "quota.set" // user client_id address quota value ("*" stands for a Quota's empty name: all others)
  | "quota.remove"; // user client_id address quota

export interface Action {
  id: ActionId;
  /** For the button that opens the form and for its heading, such as "Create topic". */
  title: string;
  fields: Field[];
}

export interface Field {
  name: string;
  label: string;
  /** "lines" is a text area. A "flag" is a checkbox whose value is "true" or "". */
  kind: "text" | "number" | "lines" | "password" | "choice" | "flag";
  /** Of a "choice". The first is the default. */
  choices: string[];
  required: boolean;
  /** One sentence, or "". */
  help: string;
}

/** POST api/actions/plan returns a Plan and changes nothing. POST api/actions/apply returns an Outcome. */
export interface ActionRequest {
  action: ActionId;
  /** The values of the form, as typed. An empty one is the same as none. */
  input: Record<string, string>;
  /** For apply: what the user has typed, if the plan has `confirm`. */
  confirm?: string;
  /** For apply: those of the plan. It is refused if either has changed. */
  user?: string | null;
  subject?: string | null;
}

export interface Plan {
  /** What will happen, in a sentence or two. */
  summary: string;
  table: { columns: string[]; rows: string[][]; omitted_rows: number } | null;
  /** They may have several lines. */
  warnings: string[];
  /** The shell command that does the same. */
  command: string;
  /** If the action is destructive: the name that has to be typed. */
  confirm: string | null;
  /** Who would carry it out. */
  user: string | null;
  /** Which transaction or topic it is about, since another may take its name. */
  subject: string | null;
}

export interface Outcome {
  /** What was done, as a sentence. */
  message: string;
}

// ---------------------------------------------------------------- Links

/** Like a finding of the cluster's health. */
export interface Problem {
  kind: string;
  level: "broken" | "weak";
  what: string;
  next: string;
}

/** GET api/links. GET api/link?name= returns one Link with its topics and their partitions. */
export interface LinkList {
  links: Link[];
}

export interface Link {
  name: string;
  id: string;
  state: "mirroring" | "resyncing" | "taking-over" | "stopping" | "owning" | "draining" | "closed" | "fenced";
  turn: number;
  peer: string | null;
  peer_cluster: string;
  peer_kind: "seawall" | "kafka";
  patterns: { topics: string[]; excluded_topics: string[]; groups: string[]; transactional_ids: string[]; users: string[] };
  max_lag_seconds: number | null;
  throttle_bytes_per_second: number | null;
  redirect: boolean;
  paused: boolean;
  topic_count: number;
  partition_count: number;
  group_count: number;
  lag_records: number | null;
  rpo_seconds: number | null;
  /** The RPO of the other topics, while some are held back or not in the cut. */
  partial_rpo_seconds?: number;
  peer_silent_seconds: number | null;
  bytes_per_second: number;
  topics: LinkTopic[];
  problems: Problem[];
  /** Changes at the source that wait for delete.grace.ms. */
  delayed: string[];
  accepted_access?: string[];
  last_switch: LinkSwitch | null;
}

export interface LinkTopic {
  name: string;
  partition_count: number;
  lag_records: number | null;
  /** Whether it is in the last cut. */
  complete: boolean;
  /** Whether the mirror's copy of some partition begins above offset 0. */
  begins_above_zero?: boolean;
  partitions?: {
    partition: number;
    state: "agrees" | "diverged" | "overtaken" | "missing" | "failed" | null;
    high_watermark: number | null;
    peer_high_watermark: number | null;
    cut: number | null;
    copied_from?: number;
    detail: string | null;
  }[];
}

export interface LinkSwitch {
  kind: "switchover" | "failover" | "resync" | "cancel" | "reopen";
  ended: boolean;
  step: string | null;
  failure: string | null;
  began_ms: number;
  took_ms: number;
  lost_records: number;
  rewound_records: number;
  warnings: string[];
}

// ---------------------------------------------------------------- Backup

export interface Cut {
  number: number;
  time: string;
  time_ms: number;
}

/** GET api/backup. */
export interface BackupStatus {
  state: "running" | "stopped" | "never-started";
  store: string | null;
  url: string | null;
  history: string | null;
  encrypted: boolean;
  holds_back: boolean;
  archivist: number | null;
  newest_cut: Cut | null;
  complete_cut: Cut | null;
  partial?: PartialCut;
  rpo_seconds: number | null;
  topic_count: number;
  partition_count: number;
  group_count: number;
  lag_records: number;
  unread_seconds: number | null;
  stored_bytes: number;
  bytes_per_second: number;
  topics: { name: string; partition_count: number; lag_records: number; stored_bytes: number; exact: boolean }[];
  problems: Problem[];
  restore: RestoreProgress | null;
  /** The stores that the brokers know. */
  stores: string[];
}

export interface RestoreProgress {
  state: "running" | "done" | "cancelled" | "unknown";
  cut: number;
  began: string;
  step: string | null;
  topic_count: number;
  partitions: number;
  partitions_done: number;
  bytes: number;
  bytes_done: number;
  seconds_left: number | null;
  problems: Problem[];
}

/**
 * GET api/backup/window: where the timeline begins. The server reads the store for it every five minutes at most.
 * Any time from `oldest_cut` to the status's `complete_cut` can be restored; what was written after that is at risk.
 */
export interface BackupWindow {
  oldest_cut: Cut | null;
  /** Why `oldest_cut` is null, as a sentence. */
  unknown: string | null;
}

// ---------------------------------------------------------------- Transactions and access

/** It is sent as a number of up to 63 bits. The pages read it as a string, which keeps all its digits. */
export type ProducerId = string;

/** GET api/transactions. */
export interface TransactionList {
  /** Why the list may lack some. */
  missing?: string;
  transactions: {
    transactional_id: string;
    /** "Ongoing", "PrepareCommit" and "PrepareAbort" are open. */
    state: string;
    producer_id: ProducerId;
    /** Both are null unless it is open. */
    started_ms: number | null;
    partitions: number | null;
  }[];
}

/** GET api/transaction?id= */
export interface TransactionDetails {
  transactional_id: string;
  state: string;
  producer_id: ProducerId;
  producer_epoch: number;
  coordinator: number;
  timeout_ms: number;
  started_ms: number | null;
  topics: { topic: string; partitions: number[] }[];
}

/** GET api/users. */
export interface UserList {
  users: { name: string; mechanisms: string[] }[];
}

/** GET api/acls. */
export interface AclList {
  acls: Acl[];
}

export interface Acl {
  /** "User:NAME". */
  principal: string;
  effect: "allow" | "deny";
  operation: string;
  resource: "topic" | "group" | "transactional-id" | "cluster";
  pattern: "literal" | "prefixed";
  name: string;
  host: string;
}

/** GET api/quotas. */
export interface QuotaList {
  quotas: Quota[];
}

/** An empty name stands for all that have no quota of their own. */
export interface Quota {
  user: string | null;
  client_id: string | null;
  address: string | null;
  quota: string;
  value: number;
}

/** GET api/deleted-topics. Restore one with its `topic_id` as the field `topic`. */
export interface DeletedTopicList {
  topics: {
    name: string;
    topic_id: string;
    partition_count: number;
    deleted_ms: number;
    restorable: boolean;
    restorable_until_ms: number | null;
  }[];
}

// ---------------------------------------------------------------- Events

/** GET api/events. */
export interface EventList {
  /** Oldest first. Each stands for `count` decisions, from `at_ms` to `last_ms`. */
  events: { number: number; at_ms: number; last_ms: number; level: "info" | "warning"; kind: string; count: number; subject: string; reason: string }[];
  /** Events of these kinds up to these times have made room for newer ones. */
  dropped: { kind: string; until_ms: number }[];
}

/** A cut that is complete for everything but some topics. */
export interface PartialCut {
  cut: Cut;
  rpo_seconds: number;
  except_topics: string[];
}
