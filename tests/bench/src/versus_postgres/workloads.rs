//! The workloads of `cargo xtask bench vs-postgres`.

pub struct Workload {
    pub name: &'static str,
    pub what: &'static str,
    pub clients: u32,
    pub protocol: Protocol,
    /// How many operations one execution of the pgbench script counts as. The measured throughput
    /// is multiplied by this number.
    pub per_script: u32,
    pub kind: Kind,
    /// The SQL to run before each measurement. The field `after` holds the SQL to run afterwards.
    pub before: &'static str,
    pub after: &'static str,
    /// If true, the workload runs with `quorate.concurrency = locking`, and failed transactions are
    /// not retried. PostgreSQL ignores that setting.
    pub is_locking: bool,
    /// The target for Quorate's throughput relative to PostgreSQL's. Only `--json` reports it.
    pub goal: Option<f64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Builtin(&'static str),
    Script(&'static str),
    /// A statement that runs once in each round of the benchmark.
    Once(&'static str),
    /// Ten of pgbench's select-only (`-S`) queries per round trip.
    TenSelects,
    /// The initial load of the tables, with `pgbench -i`.
    Load,
}

/// The query protocol, as selected by pgbench's `-M` option.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Prepared,
    Simple,
}

const SELECT: Kind = Kind::Builtin("select-only");
const UPDATE: Kind = Kind::Builtin("simple-update");
const TPCB: Kind = Kind::Builtin("tpcb-like");
const INSERT: &str = "insert into notes values (gen_random_uuid(), 'one row');";
const EVENT: &str =
    "\\set who random(1, 1000)\ninsert into events (who, body) values (:who, '{}');";
const NEWEST: &str =
    "\\set who random(1, 1000)\nselect * from events where who = :who order by at desc limit 20;";
const RANGE: &str = "\\set low random(1, 100000 * :scale - 99)
    select sum(abalance) from pgbench_accounts where aid between :low and :low + 99;";
const COUNT: &str = "select count(*) from pgbench_accounts;";
const JOIN: &str = "select b.bid, sum(a.abalance) from pgbench_branches b
    join pgbench_accounts a on a.bid = b.bid group by b.bid;";
const TOP: &str = "select aid from pgbench_accounts order by abalance desc limit 10;";
const LOOP: &str = "do $$ declare total bigint = 0;
    begin for step in 1..500000 loop total = total + step % 7; end loop; end $$;";
const INDEX: &str = "create index balances on pgbench_accounts (abalance, bid);";
const FILL: &str = "insert into bulk select n, n from generate_series(1, 200000) n;";
const QUEUE: &str = "insert into jobs (n) select generate_series(1, 10);
    delete from jobs where id in (select id from jobs order by id limit 10);";
const WORKER: &str = "insert into jobs (n) values (0);
    begin;
    select id from jobs order by id limit 1 for update skip locked \\gset
    delete from jobs where id = :id;
    commit;";

const TABLE: &str = "\\set n random(10000, 1000000000000)
    create table many.t:n (id int primary key, n int);";

const MANY_TABLES: &str = "do $$ begin create schema many; for n in 1..2000 loop
    execute format('create table many.t%s (id int primary key, n int)', n); commit; end loop; end $$";
/// Drops the schema `many` and its tables. The block commits after each DROP, because one
/// transaction would overflow PostgreSQL's lock table.
const NO_TABLES: &str = "do $$ declare name text; begin
    for name in select tablename from pg_tables where schemaname = 'many' loop
    execute format('drop table many.%I', name); commit; end loop; drop schema many; end $$";
const NOTES: &str = "create table if not exists notes (id uuid primary key, note text not null)";
const EVENTS: &str = "create table events (id uuid primary key default gen_random_uuid(), who int,
        at timestamptz default clock_timestamp(), body jsonb);
    create index on events (who, at);
    insert into events (who, body) select n % 1000 + 1, '{}' from generate_series(1, 50000) n;
    analyze events";
const EMPTY_BULK: &str = "create table bulk (id int primary key, n int)";
const FULL_BULK: &str = "create table bulk (id int primary key, n int);
    insert into bulk select n, n from generate_series(1, 200000) n";
const JOBS: &str = "create table jobs (id bigserial primary key, n int);
    insert into jobs (n) select generate_series(1, 1000)";

pub const WORKLOADS: &[Workload] = &[
    new("select", "one account by key (-S)", 8, SELECT).goal(1.5),
    new("pipeline", "the same, ten in a pipeline", 4, Kind::TenSelects),
    new("simple", "the same, simple protocol", 8, SELECT).simple(),
    new("string", "the same, simple, ten in a query string", 4, Kind::TenSelects).simple(),
    new("update", "simple update (-N)", 32, UPDATE).goal(1.5),
    new("insert", "one row, one commit", 32, Kind::Script(INSERT)).around(NOTES, "").goal(1.0),
    new("tpcb", "TPC-B (conflicts retried)", 32, TPCB).goal(1.0),
    new("latency", "simple update (-N), one client", 1, UPDATE).goal(1.0),
    new("events", "insert with a second index", 32, Kind::Script(EVENT)).on_events(),
    new("newest", "newest 20 by index", 8, Kind::Script(NEWEST)).on_events().goal(0.8),
    new("range", "sum of 100 by key range", 8, Kind::Script(RANGE)),
    new("count", "count(*)", 1, Kind::Script(COUNT)).goal(0.7),
    new("join", "join and group", 1, Kind::Script(JOIN)).goal(0.7),
    new("top", "top 10 without an index", 1, Kind::Script(TOP)).goal(0.7),
    new("loop", "PL/pgSQL loop of 500,000 steps", 1, Kind::Script(LOOP)).goal(0.8),
    new("queue", "queue: add 10, delete the oldest 10", 1, Kind::Script(QUEUE)).on_jobs().goal(0.8),
    new("locking-tpcb", "TPC-B, locking", 8, TPCB).locking().goal(0.8),
    new("locking-queue", "SKIP LOCKED queue, locking", 8, Kind::Script(WORKER))
        .on_jobs()
        .locking()
        .goal(0.8),
    new("index", "CREATE INDEX", 1, Kind::Once(INDEX)).around("", "drop index balances").goal(0.5),
    new("bulk-insert", "INSERT of 200,000", 1, Kind::Once(FILL)).on_bulk(EMPTY_BULK),
    new("bulk-update", "UPDATE of 200,000", 1, Kind::Once("update bulk set n = n + 1;"))
        .on_bulk(FULL_BULK),
    new("bulk-delete", "DELETE of 200,000", 1, Kind::Once("delete from bulk;"))
        .on_bulk(FULL_BULK)
        .goal(0.5),
    new("tables", "CREATE TABLE among 2,000", 1, Kind::Script(TABLE))
        .simple()
        .around(MANY_TABLES, NO_TABLES)
        .goal(0.7),
    new("load", "pgbench -i", 1, Kind::Load).goal(0.5),
];

const fn new(name: &'static str, what: &'static str, clients: u32, kind: Kind) -> Workload {
    Workload {
        name,
        what,
        clients,
        protocol: Protocol::Prepared,
        per_script: if matches!(kind, Kind::TenSelects) { 10 } else { 1 },
        kind,
        before: "",
        after: "",
        is_locking: false,
        goal: None,
    }
}

impl Workload {
    const fn goal(self, ratio: f64) -> Workload {
        Workload { goal: Some(ratio), ..self }
    }

    const fn simple(self) -> Workload {
        Workload { protocol: Protocol::Simple, ..self }
    }

    const fn locking(self) -> Workload {
        Workload { is_locking: true, ..self }
    }

    const fn around(self, before: &'static str, after: &'static str) -> Workload {
        Workload { before, after, ..self }
    }

    const fn on_events(self) -> Workload {
        self.around(EVENTS, "drop table events")
    }

    const fn on_jobs(self) -> Workload {
        self.around(JOBS, "drop table jobs")
    }

    const fn on_bulk(self, table: &'static str) -> Workload {
        self.around(table, "drop table bulk")
    }

    /// Whether the workload is one large change, which runs once in each round.
    pub fn is_bulk(&self) -> bool {
        matches!(self.kind, Kind::Once(_) | Kind::Load)
    }

    /// Whether the workload only selects by key.
    pub fn only_selects(&self) -> bool {
        self.kind == SELECT || self.kind == Kind::TenSelects
    }

    /// The script of a workload that only selects.
    pub fn selects(&self) -> String {
        let setting = |i| format!("\\set a{i} random(1, 100000 * :scale)\n");
        let select = |i| format!("SELECT abalance FROM pgbench_accounts WHERE aid = :a{i}");
        let settings: String = (0..self.per_script).map(setting).collect();
        let selects: Vec<String> = (0..self.per_script).map(select).collect();
        match self.protocol {
            _ if self.per_script == 1 => format!("{settings}{};\n", selects[0]),
            Protocol::Prepared => {
                let selects = selects.join(";\n");
                format!("{settings}\\startpipeline\n{selects};\n\\endpipeline\n")
            }
            // pgbench sends statements that are joined by `\;` as one query string.
            Protocol::Simple => format!("{settings}{};\n", selects.join(" \\;\n")),
        }
    }
}
