// The parts of the HTTP API's answers that the dashboard reads. /openapi.json describes them.

export interface Status {
  cell: string;
  cell_id: string;
  served_by: number;
  time_ms: number;
  health: "ok" | "degraded" | "unavailable";
  leader: number | null;
  nodes: number;
  sessions: number;
  problems: Problem[];
  replicas: Replica[];
  backups?: { age_ms: number | null; archive_lag_ms: number | null } | null;
  keyspace?: { keys: number; bytes: number; quota_bytes: number } | null;
  etcd_move?: { state: string; lag: number; compared_revision: number; differs: boolean } | null;
}

export interface Problem {
  severity: "notice" | "degraded" | "unavailable";
  replica: number | null;
  what: string;
  detail: string;
  advice: string;
}

export interface Replica {
  replica: number;
  client_address: string;
  peer_address: string;
  role: "leader" | "follower" | "candidate" | "learner" | "down" | "unknown";
  figures: null | {
    version: string;
    lag: number;
    sync_us: number | null;
    disk_free_bytes: number | null;
    memory_bytes: number | null;
    uptime_ms: number;
    applied_index: number;
    log_bytes: number;
    snapshot_bytes: number;
    // The status of an older program lacks these.
    cell_version?: number;
    newest_version?: number;
    certificate_expires?: number | null;
    warnings?: { about: string; text: string }[];
  };
}

export interface Sample {
  time_ms: number;
  leader: number | null;
  up: number[];
  writes_per_second: number;
  reads_per_second: number;
  failed_per_second: number;
  write_p50_us: number | null;
  write_p99_us: number | null;
  read_p50_us: number | null;
  read_p99_us: number | null;
}

export interface Identity {
  principal: string | null;
  by: "token" | "certificate" | null;
  accepts_tokens: boolean;
}

export interface Stat {
  kind: "directory" | "file" | "counter";
  instance: number;
  content_generation: number;
  modified_revision: number;
  length: number;
  children: number;
  ephemeral: boolean;
  acl: { read: string; write: string; change_acl: string };
}

export interface Entry {
  name: string;
  kind: Stat["kind"];
  stat: Stat | null;
  locked: boolean;
  value_text?: string;
}

export interface Lock {
  path: string;
  shared: boolean;
  holders: Party[];
  waiters: Party[];
  holder_count: number;
  waiter_count: number;
  delay_left_ms: number;
  withheld: string;
}

export interface Party {
  session: number;
  client: string;
  principal: string | null;
  for_ms: number;
  shared: boolean;
}

export interface Session {
  id: number;
  client: string;
  principal: string | null;
  lease_ms: number;
  handles: number;
  holding: number;
  waiting: number;
  open_for_ms: number;
}

export interface SessionDetails extends Omit<Session, "handles" | "holding" | "waiting"> {
  address: string | null;
  handles: Handle[];
  more: boolean;
}

export interface Handle {
  path: string;
  holding: boolean;
  waiting: boolean;
  ephemeral: boolean;
}

export interface Page<Row> {
  rows: Row[];
  more: boolean;
}

export interface Part {
  name: string;
  entries: number;
  bytes: number;
  max_entries: number | null;
  max_bytes: number | null;
}

export interface LockSummary {
  name: string;
  session: string | null;
  holder: string | null;
  principal: string | null;
  waiters: number | null;
  delay_left_ms: number | null;
}

export interface SessionSummary {
  id: string;
  name: string | null;
  principal: string | null;
  node: string | null;
  lifetime_ms: number | null;
  holding: number;
  holds: string[];
}

export interface Host {
  id: string;
  name: string;
  address: string;
  instances: number;
  checks: { name: string; status: "passing" | "warning" | "critical"; output: string }[];
}

export interface Service {
  name: string;
  registered_as?: string;
  passing: number;
  warning: number;
  critical: number;
  unchecked?: boolean;
  hidden?: Record<Instance["health"], number>;
}

export interface Route {
  name: string;
  hosts: string[];
  path: string;
  exact: boolean;
  condition: string;
  guards: string[];
  redirect: string | null;
  respond: number | null;
  to: { description: string; service: string | null; weight: number; serving: string[] }[];
}

export interface Certificate {
  name: string;
  state: string;
  expires: number | null;
  authority: string | null;
  next_order: number | null;
  error: string | null;
}

export interface Instance {
  id: string;
  address: string;
  port: number;
  weight: number;
  zone?: string;
  tags?: string[];
  metadata?: Record<string, string>;
  health: "passing" | "warning" | "critical";
  failing_checks?: { name: string; output: string }[];
}

export interface KeyVersion {
  create_revision: number;
  mod_revision: number;
  version: number;
  length: number;
  lease: string | null;
}

export interface ConsulKey {
  key: string;
  length: number;
  flags: string;
  lock_index: number;
  session: string | null;
  session_name: string | null;
}

export interface Mirror {
  target: { path?: string; prefix?: string };
  cell: string;
  source: Mirror["target"];
  state: "copying" | "following" | "interrupted" | "paused" | "stopped";
  revision: number | null;
  age_ms: number;
  trouble: string;
}

export interface Follower {
  cell: string;
  mirrors: Mirror["target"][];
  listed: boolean;
}

export interface Withheld {
  scope: string;
  keys: boolean;
  message: string;
}

export interface Entitlement {
  store: string;
  part: string;
  read: boolean;
  write: boolean;
  administer: boolean;
}

export interface Privilege {
  kind: string;
  name: string;
  read_only: boolean;
}

export interface Holder {
  name: string;
  privileges: Privilege[];
  other: string[];
}

/** What a GET of each route below /v1/ returns. */
export interface Answers {
  history: { samples: Sample[] };
  cells: {
    cells: { name: string; addresses: string[] }[];
    mounts: { path: string; home: string; cells: string[]; state: string }[];
  };
  mirrors: { mirrors: Mirror[]; followers: Follower[] };
  identity: Identity;
  nodes: Stat & { may_write: boolean };
  directories: { entries: Entry[]; more: boolean };
  counters: { value_text: string };
  locks: { locks: Lock[]; more: boolean; withheld: Withheld[] };
  sessions: { sessions: Session[]; more: boolean };
  "sessions/": SessionDetails;
  services: { services: Service[] };
  "services/": { instances: Instance[]; hidden?: Instance[]; unchecked?: boolean; registered_as?: string };
  routes: { tables: string[] };
  "routes/": { error: string | null; count: number; routes: Route[]; certificates: Certificate[] };
  keyspace: {
    revision: number;
    compacted: number;
    keys: number;
    bytes: number;
    history_bytes: number;
    quota_bytes: number;
    leases: number;
    auth_enabled: boolean;
  };
  "keyspace/keys": { keys: (KeyVersion & { key: string })[]; more: boolean };
  "keyspace/key": KeyVersion & { value: string; truncated: boolean; lease_ttl: number | null; versions: KeyVersion[] };
  consul: { opened: boolean; keys: number; sessions: number; bytes: number };
  "consul/hosts": Page<Host>;
  "stores/locks": Page<LockSummary>;
  "stores/sessions": Page<SessionSummary>;
  "stores/usage": { total: Part; parts: Part[]; partial: boolean };
  "stores/quotas": Page<Part>;
  principals: { principals: Holder[]; public: Privilege[]; partial: boolean };
  rights: {
    principal: string;
    rights: Entitlement[];
    refusals: { store: string; part: string; right: string; remedy: string; calls: number; time_ms: number }[];
  };
  callers: {
    callers: { principal: string; address: string; protocol: string; kind: string; calls: number }[];
    missing_replicas: number[];
  };
  "consul/keys": { keys: ConsulKey[]; more: boolean };
  "consul/key": ConsulKey & { value: string; truncated: boolean };
  "consul/sessions": {
    sessions: { id: string; name: string; node: string; ttl: string; checks: string[]; holding: number }[];
    more: boolean;
  };
}
