// The JSON that tools/console/src/api.rs sends, as far as the front end reads it.

export interface Mode {
  is_secure: boolean;
  is_demo: boolean;
}

export interface ServerMessage {
  message: string;
  severity?: string;
  code?: string;
  detail?: string | null;
  hint?: string | null;
  position?: number | null;
}

/** What has become of a statement's writes. */
export type Fate = "committed" | "rolled_back" | "open" | "failed" | "partial" | "unknown";

export interface Table {
  columns: { name: string; is_numeric: boolean }[];
  rows: (string | null)[][];
  omitted_rows: number;
  tag: string;
  fate: Fate | null;
}

/** A row of a view, by column name. */
export type Row = Record<string, string | null>;

export type RunMode = "run" | "explain" | "analyze";

export interface RunId {
  number: number;
  key: number;
}

export interface Transaction {
  node: number;
  database: string;
  status: "open" | "failed" | "lost";
}

export interface RunReport {
  run: RunId;
  excerpt: string;
  mode: RunMode;
  has_run: boolean;
  transaction: Transaction | null;
  results: Table[];
  omitted_results: number;
  omitted_fates: Partial<Record<Fate, number>>;
  notices: ServerMessage[];
  omitted_notices: number;
  error: ServerMessage | null;
  unfinished_fate: Fate | null;
  elapsed_ms: number;
}

export interface NodeEntry {
  node_id: number;
  state: "ready" | "reachable" | "unreachable";
  http_addr: string;
  sql_addr: string;
  locality: string;
  role: string;
  standing: string;
  version: string;
  leads: number[];
  share: string;
  slots?: number;
  slots_to_copy?: number;
  slots_to_drop?: number;
  problem: string | null;
  relayed_through: number | null;
  round_trip_ms: number | null;
  clock_bound_ms: number | null;
  clock_offset_ms: number | null;
}

export interface Journal {
  journal: number;
  leader: number | null;
  term: number;
  voters: number[];
  learners: number[];
  is_changing: boolean;
  lacks: [number, number][];
}

export interface Backup {
  enabled: boolean;
  state: string;
  archive: string | null;
  retention_seconds: number;
  archiver: number | null;
  lag_seconds: number | null;
  error: string | null;
  warnings: string[];
  encrypted: boolean;
  windows: { from: string; to: string }[];
  backups: { name: string; kind: string; time: string; size_bytes: number }[];
  size_bytes: number;
}

export interface Status {
  state: string;
  version: string;
  cluster_id: string;
  node_id: number;
  uptime_seconds: number;
  sessions: number;
  processors: { pid: number; version: string; state: string; sessions: number; age_seconds: number }[];
  storage: { condition: string; size_bytes: number };
  disk?: { health: string; free_bytes: number; size_bytes: number };
  backup: Backup;
  fault_tolerance: {
    max_node_failures_without_losing_availability: number;
    max_node_failures_without_losing_data: number;
  };
  placement?: "auto" | "manual";
  is_rebalancing?: boolean;
  nodes: NodeEntry[];
  journals: Journal[];
  protection_warnings?: { protection: string; message: string }[];
  lost_commits_on?: number[];
  messages: string[];
}

export interface TopologyCluster {
  id: string;
  role: "primary" | "switching" | "standby" | "seeding" | "fenced";
  lag_seconds: number | null;
  connected: boolean;
  nodes: { id: number; region: string; zone: string; http_addr: string; ready: boolean }[];
}

export interface Report {
  /** The node's id, or its number in the demo. */
  node: number;
  status: Status;
  topology: { epoch: number; clusters: TopologyCluster[] } | null;
  survives: { nothing: boolean; any_zone: boolean; any_region: boolean };
}

export interface Point {
  time: number;
  reads: number;
  writes: number;
  rollbacks: number;
  refusals: number;
  data_conflicts: number;
  schema_conflicts: number;
  early_conflicts: number;
  hot_key_waits: number;
  hot_key_wait_ms: number | null;
  commit_mean_ms: number | null;
  commit_p99_ms: number | null;
}

export interface Resources {
  cpu_percent: number;
  memory_bytes: number;
  disk_percent: number;
}

export interface ResourcePoint {
  time: number;
  nodes: Record<string, Resources>;
}

export interface DemoNode {
  number: number;
  region: string;
  http_addr: string;
  is_running: boolean;
}

export interface DemoState {
  nodes: DemoNode[];
  cut_links: [number, number][];
  is_workload_running: boolean;
}

export interface Snapshot {
  reports: Report[];
  points: Point[];
  resources: ResourcePoint[];
  sql_nodes: number[];
  demo: DemoState | null;
}

export interface Page {
  element: HTMLElement;
  /** Shows a new snapshot. */
  show(snapshot: Snapshot): void;
  /** Reloads what comes from SQL. It may be slow, and does not hold up `show`. */
  load?(): Promise<void>;
  /** The controls beside the page's title. */
  controls?: HTMLElement[];
  /** The page draws the history. */
  hasCharts?: boolean;
}

export type Tone = "good" | "warning" | "bad" | "neutral";
