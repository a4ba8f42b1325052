// The console's HTTP API: sessions, the map, topics, groups, brokers and history.
//
// All paths are relative to the page. Every answer is JSON. Names go into the query (URLSearchParams), never into the path.
// Every request that is not a GET needs the header `X-Seawall-Console: 1`, and `Content-Type: application/json` if it has a body.
// The session is an HttpOnly cookie. Pages poll every 2 s while they are visible: the server answers from its cache, and decides
// by itself how often it asks the cluster. A null figure is unknown; show a dash, never 0.

/** The body of every answer whose status is not 2xx. */
export interface ErrorBody {
  error: {
    /** 400 invalid, 401 login (show the login form), 403 denied (by an ACL), 403 forbidden (by the console), 403 read-only,
     * 404 not-found, 409 refused, 429 busy, 503 unreachable, 500 internal. */
    kind: "invalid" | "login" | "denied" | "forbidden" | "read-only" | "not-found" | "refused" | "busy" | "unreachable" | "internal";
    message: string;
    /** The cluster's error code, if it answered. */
    code: string | null;
    /** The field of the request that is wrong. */
    field: string | null;
  };
}

/** GET api/session. It never fails for want of a login. POST api/login and POST api/logout answer with it too. */
export interface Session {
  /** none: the cluster has no logins. optional: it also serves people who have not logged in. unknown: it has not answered yet. */
  login: "none" | "optional" | "required" | "unknown";
  /** Who has logged in. Show the login form if this is null and `login` is "required". */
  user: string | null;
  read_only: boolean;
  /** The addresses of the cluster. */
  bootstrap: string[];
  version: string;
  /** Why `login` is "unknown", or why nobody can log in here. */
  problem: string | null;
}
/** POST api/login. A wrong password is a 401, too many of them a 429. */
export type LoginRequest = { user: string; password: string } | { token: string };

/** How old the figures of an answer are. While the cluster is down, the last ones are served; if there never were any, it is a 503. */
export interface Freshness {
  age_ms: number;
  /** How often the console asks the cluster for these figures. It asks less often in a large cluster. */
  every_ms: number;
  /** Why the figures are out of date or incomplete. Null if they are not. */
  problem: string | null;
}

/** down: no node answers, and everything else in the answer is as last seen. */
export type ClusterState = "healthy" | "weak" | "broken" | "unknown" | "down";

/** GET api/status, for the bar of every page. It is a 403 "denied" for a user who may not describe the cluster, and so are api/map,
 * api/loss and api/brokers. Topics, groups and history work for every user, and show what the user may see. */
export interface Status {
  freshness: Freshness;
  state: ClusterState;
  /** One sentence. */
  summary: string;
  cluster_id: string;
  has_controller: boolean;
  /** The number of findings that are not notes. */
  problems: number;
  brokers: number;
  /** Without a controller: those that answer another broker. */
  active_brokers: number | null;
  topics: number;
  partitions: number;
  /** These three are null while no controller is active. */
  offline_partitions: number | null;
  under_replicated: number | null;
  under_min_isr: number | null;
}

/** GET api/map */
export interface ClusterMap extends Status {
  regions: Region[];
  /** Worst first. */
  findings: Finding[];
  links: MapLink[];
  /** Null unless a backup runs. */
  backup: MapBackup | null;
}
export type SiteState = "up" | "evacuated" | "partly-down" | "down" | "lost" | "unknown";
export interface Place {
  /** For api/loss: "eu", "eu/dc1" or "eu/dc1/r1". */
  id: string;
  /** The last part of the id. */
  name: string;
  state: SiteState;
  /** The number of partitions that are led there. */
  leaders: number;
}
export interface Region extends Place { dcs: DataCentre[] }
/** `if_lost` is null while no controller is active, and after a node has failed or returned until there is a new forecast. */
export interface DataCentre extends Place { if_lost: Loss | null; racks: Rack[] }
export interface Rack extends Place { if_lost: Loss | null; nodes: MapNode[] }
export interface MapNode {
  /** For api/loss, and as in Finding.nodes: "broker 3" or "controller 1". */
  id: string;
  role: "broker" | "controller";
  number: number;
  /** troubled: it runs, but a finding names it. */
  state: "up" | "troubled" | "demoted" | "stopping" | "down" | "unknown";
  address: string;
  is_active_controller: boolean;
  /** Null for a controller. */
  leaders: number | null;
  replicas: number | null;
}
export interface Finding {
  level: "broken" | "weak" | "unknown" | "note";
  kind: string;
  what: string;
  /** These four may be empty. Commands are in backquotes. */
  why: string;
  cost: string;
  next_loss: string;
  /** The cure. */
  next: string;
  nodes: string[];
}
export interface MapLink {
  name: string;
  /** mirroring, resyncing, taking-over, stopping, owning, draining, closed or fenced */
  state: string;
  /** out: this cluster owns the topics, and the peer copies them. */
  direction: "in" | "out";
  /** The other cluster's name, or its id. */
  peer: string | null;
  peer_kind: "seawall" | "kafka" | null;
  lag_records: number | null;
  rpo_seconds: number | null;
  level: "ok" | "weak" | "broken";
  /** What the loss of the other cluster would cost. */
  if_lost: Loss;
}
export interface MapBackup { store: string | null; rpo_seconds: number | null; level: "ok" | "weak" | "broken"; if_lost: Loss }

/** What a loss would cost now. */
export interface Loss {
  /** ok: at most a pause. weak: it goes on with less protection. broken: something stops, or records are lost. */
  level: "ok" | "weak" | "broken";
  /** A few words: "goes on", "goes on degraded", "stops writes", "loses records", "needs an operator", "everything stops". */
  verdict: string;
  /** Partitions that would take no writes, go on under a weaker rule, and have acknowledged records nowhere else. */
  stopped: number;
  degraded: number;
  only_copy: number;
  /** How long the other partitions take no writes, if the processes are killed and if they fall silent. Null: until somebody acts. */
  pause_after_kill_ms: number | null;
  pause_after_silence_ms: number | null;
  /** Such as { label: "to do", text: "`seawall dc failover --lost eu/dc1`" }. May be empty. */
  details: { label: string; text: string }[];
}
/** GET api/loss?of=ID for any Place or MapNode. The controller tries the loss when asked, so ask only for what is chosen. */
export interface LossAnswer { freshness: Freshness; of: string; loss: Loss }

/** Lists take `filter` (part of the name, in any case), `sort` (a field of the row), `order` (asc or desc), `offset` and
 * `limit` (default 100, at most 1,000). Unknown figures sort last. */
export interface Page<Row> {
  /** How many rows match the filter. */
  total: number;
  offset: number;
  rows: Row[];
}

export interface Traffic {
  /** Of one replica of each partition. */
  bytes: number | null;
  /** End offsets minus start offsets. */
  records: number | null;
  /** Rates are null until the console has measured twice. */
  records_per_second: number | null;
  bytes_in_per_second: number | null;
  bytes_out_per_second: number | null;
}

/** GET api/topics. Also takes `internal=true`. sort: name (default), partitions, replicas, bytes, records, records_per_second,
 * bytes_in_per_second, bytes_out_per_second, groups, lag, state. */
export interface Topics extends Page<TopicRow> { freshness: Freshness }
export interface TopicRow extends Traffic {
  name: string;
  internal: boolean;
  partitions: number;
  replicas: number;
  /** That of its worst partition. */
  state: PartitionState;
  /** How many partitions are not "ok". */
  troubled_partitions: number;
  /** The widest loss that every partition survives: "broker", "rack" or "dc". */
  survives: string | null;
  link: string | null;
  is_mirror: boolean;
  group_count: number;
  /** The three groups with the most lag; in api/topic, all of them. */
  groups: { name: string; state: string; lag: number | null }[];
  /** The lag of the group that is furthest behind. Null if that of any group is unknown. */
  lag: number | null;
  /** See `GroupRow.is_beyond_end`. */
  has_group_beyond_end: boolean;
}
export type PartitionState = "ok" | "under-replicated" | "no-writes" | "offline";

/** GET api/topic?name=NAME. The paging is that of its partitions. sort: partition (default), leader, state, bytes, records,
 * records_per_second, end_offset. */
export interface Topic {
  freshness: Freshness;
  topic: TopicRow;
  id: string;
  goal: string | null;
  min_insync_replicas: number;
  min_insync_dcs: number;
  partitions: Page<PartitionRow>;
}
export interface PartitionRow extends Traffic {
  partition: number;
  state: PartitionState;
  leader: number | null;
  replicas: number[];
  isr: number[];
  observers: number[];
  /** Of a move that is under way. */
  adding: number[];
  removing: number[];
  start_offset: number | null;
  end_offset: number | null;
}
/** GET api/configs?topic=NAME, or ?broker=ID, or neither for the cluster. It is not cached, so ask seldom. */
export interface Configs { configs: { key: string; value: string; source: string; doc: string }[] }

/** GET api/groups. Also takes `topic=NAME`; then the lag is that in this topic, and a group with other topics has no rates. sort: name (default), state, members, topics, lag,
 * lag_per_second, records_per_second. */
export interface Groups extends Page<GroupRow> { freshness: Freshness }
export interface GroupRow {
  name: string;
  /** Empty, Stable, Assigning, Reconciling, PreparingRebalance or CompletingRebalance; Unknown while its coordinator does not answer */
  state: string;
  /** consumer or classic */
  kind: string;
  members: number;
  /** The broker that coordinates it. */
  coordinator: number;
  topic_count: number;
  /** The three topics with the most lag; in api/group, all of them. */
  topics: { name: string; lag: number | null }[];
  lag: number | null;
  /** It has committed beyond the end of a partition, which adds 0 to the lag although it may skip records there. */
  is_beyond_end: boolean;
  /** Positive: it falls behind. */
  lag_per_second: number | null;
  /** How fast its committed offsets advance. */
  records_per_second: number | null;
}
/** GET api/group?name=NAME. The paging is that of its partitions, and `filter` is for their topics. sort: partition (default; by topic
 * and number), lag, current_offset, log_end_offset, member_id. */
export interface Group {
  freshness: Freshness;
  group: GroupRow;
  /** One for each topic in which it has committed beyond the end, with the remedy. */
  warnings: string[];
  assignor: string;
  members: Member[];
  partitions: Page<GroupPartition>;
}
export interface Member {
  member_id: string;
  instance_id: string;
  client_id: string;
  host: string;
  topics: string[];
  pattern: string;
  assigned: { topic: string; partitions: number[] }[];
}
export interface GroupPartition {
  topic: string;
  partition: number;
  current_offset: number | null;
  log_end_offset: number | null;
  lag: number | null;
  member_id: string | null;
}

/** GET api/brokers */
export interface Brokers {
  freshness: Freshness;
  brokers: BrokerRow[];
  controllers: { id: number; state: MapNode["state"]; address: string; locality: string; is_active: boolean }[];
  /** Null if the controller has not described it. */
  balance: Balance | null;
}
export interface BrokerRow {
  id: number;
  state: MapNode["state"];
  /** Why it is not active. */
  why: string[];
  address: string;
  locality: string;
  leaders: number;
  replicas: number;
  /** Of all its replicas. */
  bytes: number | null;
  disk_percent: number | null;
  /** Of the partitions that it leads. */
  bytes_in_per_second: number | null;
  bytes_out_per_second: number | null;
}
/** As `seawall balance status -o json`. */
export interface Balance {
  mode: "continuous" | "repair" | "off";
  state: "balanced" | "moving" | "waiting" | "stuck" | "paused" | "off";
  moves_left: number;
  moves_total: number;
  bytes_left: number;
  bytes_total: number;
  seconds_left: number;
  moving: { topic: string; state: { partition: number; replicas: number[]; adding: number[]; removing: number[] } | null; waits_for: string }[];
  waits_for: string[];
  stuck: { what: string; why: string; next: string }[];
  notes: string[];
  brokers: { broker: number; locality: string; disk_percent: number | null; now: Share; planned: Share }[];
}
export interface Share { replicas: number; bytes: number; leaders: number; leader_bytes_per_second: number }

/** GET api/history, api/history?topic=NAME or api/history?group=NAME. At most an hour, oldest first, about every 10 s. It begins when
 * the console starts or, with logins, when the user logs in. Break the line at a null, and between points further apart than `gap_ms`. */
export interface History {
  /** The console's clock, in ms since 1970. */
  now_ms: number;
  gap_ms: number;
  times_ms: number[];
  /** Each has one value for each time.
   * Cluster: records_per_second, bytes_in_per_second, bytes_out_per_second, bytes, lag, under_replicated, offline_partitions,
   * active_brokers, link_lag_records, link_rpo_seconds, backup_rpo_seconds.
   * Topic: records_per_second, bytes_in_per_second, bytes_out_per_second, bytes. Group: lag, records_per_second. */
  series: Record<string, (number | null)[]>;
}
