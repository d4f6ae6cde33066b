//! Row-level security with random policies. Several roles use every access path, and the results
//! are compared with a model of the rows that each role may read, change and insert.
//!
//! `SEED` or `POLICY_SEED` determines the random choices, and `POLICY_ROUNDS` says how many sets
//! of policies are tried. The test also passes on PostgreSQL 16 (`QUORATE_TEST_URL`).

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tests::connect::{connect, failure, rows, sqlstate};
use tests::{Options, Server};
use tokio_postgres::{Client, SimpleQueryMessage};

const ROLES: [&str; 4] = ["policy_ann", "policy_bob", "policy_owner", "policy_all"];
const GROUP: &str = "policy_staff";
const ROWS: i32 = 12;

#[derive(Clone, Copy, Debug)]
struct Record {
    id: i32,
    /// The row's owner, as an index into [`ROLES`].
    owner: usize,
    level: i32,
}

#[derive(Clone, Copy, Debug)]
enum Condition {
    True,
    False,
    Mine,
    LevelBelow(i32),
    OneOf(i32, i32),
    /// The policy's condition is a subquery on the table `policy_list`.
    Listed,
}

impl Condition {
    fn any(random: &mut StdRng) -> Condition {
        match random.random_range(0..10) {
            0 => Condition::True,
            1 => Condition::False,
            2..5 => Condition::Mine,
            5..7 => Condition::LevelBelow(random.random_range(1..5)),
            7..9 => Condition::OneOf(random.random_range(2..4), random.random_range(0..2)),
            _ => Condition::Listed,
        }
    }

    fn sql(self) -> String {
        match self {
            Condition::True => "true".to_owned(),
            Condition::False => "false".to_owned(),
            Condition::Mine => "owner = current_user".to_owned(),
            Condition::LevelBelow(level) => format!("level < {level}"),
            Condition::OneOf(of, rest) => format!("id % {of} = {rest}"),
            Condition::Listed => {
                "exists (select from policy_list l where l.id = policy_docs.id)".to_owned()
            }
        }
    }

    fn holds(self, row: Record, role: usize) -> bool {
        match self {
            Condition::True => true,
            Condition::False => false,
            Condition::Mine => row.owner == role,
            Condition::LevelBelow(level) => row.level < level,
            Condition::OneOf(of, rest) => row.id % of == rest,
            Condition::Listed => row.id <= 6,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

#[derive(Clone, Debug)]
struct Policy {
    permissive: bool,
    command: Command,
    to: &'static str,
    using: Option<Condition>,
    check: Option<Condition>,
}

impl Policy {
    fn any(random: &mut StdRng) -> Policy {
        let commands =
            [Command::All, Command::Select, Command::Insert, Command::Update, Command::Delete];
        let command = *commands.choose(random).expect("there are commands");
        let reads = command != Command::Insert;
        let writes = !matches!(command, Command::Select | Command::Delete);
        let to = ["public", "public", ROLES[0], ROLES[1], GROUP];
        Policy {
            permissive: random.random_ratio(3, 4),
            command,
            to: to.choose(random).expect("there are roles"),
            using: reads.then(|| Condition::any(random)),
            check: (writes && random.random_bool(0.5)).then(|| Condition::any(random)),
        }
    }

    fn sql(&self, number: usize) -> String {
        let kind = if self.permissive { "permissive" } else { "restrictive" };
        let mut text = format!(
            "create policy p{number} on policy_docs as {kind} for {:?} to {}",
            self.command, self.to
        );
        if let Some(using) = self.using {
            text.push_str(&format!(" using ({})", using.sql()));
        }
        if let Some(check) = self.check {
            text.push_str(&format!(" with check ({})", check.sql()));
        }
        text
    }

    fn concerns(&self, role: usize) -> bool {
        // `ROLES[0]` is a member of `GROUP`, so the group's policies apply to it too.
        self.to == "public" || self.to == ROLES[role] || self.to == GROUP && role == 0
    }
}

/// The ids that a statement must return, or the SQLSTATE that it must fail with.
type Expected = Result<Vec<i32>, &'static str>;

struct Model {
    rows: Vec<Record>,
    policies: Vec<Policy>,
    forced: bool,
}

impl Model {
    fn obeys(&self, role: usize) -> bool {
        match role {
            3 => false,
            2 => self.forced,
            _ => true,
        }
    }

    /// Whether the command's policies allow the row for the role. `check` selects WITH CHECK
    /// instead of USING.
    fn allows(&self, role: usize, command: Command, row: Record, check: bool) -> bool {
        if !self.obeys(role) {
            return true;
        }
        let concerned: Vec<&Policy> = self
            .policies
            .iter()
            .filter(|policy| policy.command == Command::All || policy.command == command)
            .filter(|policy| policy.concerns(role))
            .collect();
        let condition = |policy: &Policy| match check {
            true => policy.check.or(policy.using),
            false => policy.using,
        };
        let holds = |policy: &Policy| condition(policy).map(|one| one.holds(row, role));
        let permitted =
            concerned.iter().any(|policy| policy.permissive && holds(policy) == Some(true));
        let refused =
            concerned.iter().any(|policy| !policy.permissive && holds(policy) == Some(false));
        permitted && !refused
    }

    fn sees(&self, role: usize, row: Record) -> bool {
        self.allows(role, Command::Select, row, false)
    }

    fn ids(&self, wanted: impl Fn(Record) -> bool) -> Vec<i32> {
        self.rows.iter().filter(|row| wanted(**row)).map(|row| row.id).collect()
    }

    fn visible(&self, role: usize) -> Vec<i32> {
        self.ids(|row| self.sees(role, row))
    }

    /// The expected result of an UPDATE of all rows. The UPDATE sets a column that no policy
    /// depends on. With `reads`, it also reads the rows, so the SELECT policies apply too.
    fn updated(&self, role: usize, reads: bool) -> Expected {
        let touched = |row: &&Record| {
            (!reads || self.sees(role, **row)) && self.allows(role, Command::Update, **row, false)
        };
        let touched: Vec<Record> = self.rows.iter().filter(touched).copied().collect();
        let stays = |row: &Record| {
            self.allows(role, Command::Update, *row, true) && (!reads || self.sees(role, *row))
        };
        if !touched.iter().all(stays) {
            return Err("42501");
        }
        Ok(touched.iter().map(|row| row.id).collect())
    }

    fn inserted(&self, role: usize, row: Record, reads: bool) -> Expected {
        let allowed =
            self.allows(role, Command::Insert, row, true) && (!reads || self.sees(role, row));
        if allowed { Ok(vec![row.id]) } else { Err("42501") }
    }

    /// The expected result of an INSERT … ON CONFLICT DO UPDATE. The statement updates a column
    /// that no policy reads.
    fn upserted(&self, role: usize, row: Record) -> Expected {
        let mut allowed = self.inserted(role, row, true).is_ok();
        if let Some(there) = self.rows.iter().find(|there| there.id == row.id) {
            allowed &= self.sees(role, *there)
                && self.allows(role, Command::Update, *there, false)
                && self.allows(role, Command::Update, *there, true);
        }
        if allowed { Ok(vec![row.id]) } else { Err("42501") }
    }
}

/// Queries that return the ids of all visible rows, in any order.
const READS: &[&str] = &[
    "select id from policy_docs",
    "select id from policy_docs where id >= 0 order by id desc limit 100",
    "select d.id from policy_docs d join policy_docs e on d.id = e.id",
    "select d.id from generate_series(1, 12) g join policy_docs d on d.id = g",
    "select g from generate_series(1, 12) g where exists (select 1 from policy_docs where id = g)",
    "select g from generate_series(1, 12) g where g in (select id from policy_docs)",
    "select unnest(array(select id from policy_docs))",
    "select unnest(array_agg(id)) from policy_docs",
    "select max(id) from policy_docs group by id, level",
    "with c as (select * from policy_docs) select id from c",
    "with c as materialized (select * from policy_docs) select id from c",
    "select id from policy_docs union select id from policy_docs",
    "select id from policy_by_reader",
    "select id from (select *, row_number() over (order by id) from policy_docs) s",
    "select id from policy_by_sql() id",
    "select id from policy_by_plpgsql() id",
    "select id from policy_docs where policy_refuses(id, {hidden})",
    "select id from policy_by_reader where policy_refuses(id, {hidden})",
    "select d.id from policy_docs d join policy_docs e using (id) where policy_refuses(e.id, {hidden})",
];

async fn run(client: &Client, sql: &str) -> Result<(Vec<i32>, u64), String> {
    let messages = client.simple_query(sql).await.map_err(|error| sqlstate(&error))?;
    let (mut ids, mut count) = (Vec::new(), 0);
    for message in messages {
        match message {
            SimpleQueryMessage::Row(row) => {
                ids.extend(row.get(0).and_then(|id| id.parse::<i32>().ok()));
            }
            SimpleQueryMessage::CommandComplete(changed) => count = changed,
            _ => {}
        }
    }
    ids.sort_unstable();
    Ok((ids, count))
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

async fn prepare(admin: &Client) {
    let mut setup = String::new();
    for role in ROLES.iter().chain([&GROUP]) {
        setup.push_str(&format!("create role {role};"));
    }
    setup.push_str(
        "alter role policy_all bypassrls; grant policy_staff to policy_ann;
         create table policy_docs (id int primary key, owner name, level int, note text);
         create index on policy_docs (level) include (owner);
         create table policy_list as select id from generate_series(1, 6) id;
         create view policy_by_reader with (security_invoker) as select * from policy_docs;
         create function policy_by_sql() returns setof int language sql as
           'select id from policy_docs';
         create function policy_by_plpgsql() returns setof int language plpgsql as
           'begin return query select id from policy_docs; end';
         create function policy_refuses(id int, hidden int) returns bool immutable cost 0.0001
           language plpgsql as
           'begin if id = hidden then raise exception ''row % is shown'', id; end if; return true; end';
         alter table policy_docs owner to policy_owner;
         alter table policy_docs enable row level security;
         grant all on policy_docs, policy_list, policy_by_reader to public;",
    );
    admin.batch_execute(&setup).await.expect("the tables can be made");
}

/// Replaces the table's rows and policies with the model's.
async fn load_model(admin: &Client, model: &Model) {
    let mut text = String::from("delete from policy_docs;");
    for row in &model.rows {
        let Record { id, owner, level } = *row;
        let owner = ROLES[owner];
        text.push_str(&format!("insert into policy_docs values ({id}, '{owner}', {level}, '');"));
    }
    for (number, policy) in model.policies.iter().enumerate() {
        text.push_str(&format!("drop policy if exists p{number} on policy_docs;"));
        text.push_str(&format!("{};", policy.sql(number)));
    }
    let forced = if model.forced { "force" } else { "no force" };
    text.push_str(&format!("alter table policy_docs {forced} row level security"));
    admin.batch_execute(&text).await.unwrap_or_else(|error| panic!("{text}: {error:?}"));
}

/// Runs all statements as the role, and returns a message for each result that differs from the
/// model.
async fn deviations(session: &Client, model: &Model, role: usize, new: Record) -> Vec<String> {
    let visible = model.visible(role);
    // The id of a row that the policies hide from the role. The test queries use it to check that a
    // hidden row is never passed to a function.
    let hidden = model.rows.iter().map(|row| row.id).find(|id| !visible.contains(id));
    let hidden = hidden.unwrap_or(0).to_string();
    let mut wanted: Vec<(String, Expected, bool)> = READS
        .iter()
        .map(|sql| (sql.replace("{hidden}", &hidden), Ok(visible.clone()), true))
        .collect();
    let deleted = |reads: bool| {
        Ok(model.ids(|row| {
            (!reads || model.sees(role, row)) && model.allows(role, Command::Delete, row, false)
        }))
    };
    let locked =
        model.ids(|row| model.sees(role, row) && model.allows(role, Command::Update, row, false));
    let values = format!("({}, '{}', {}, '')", new.id, ROLES[new.owner], new.level);
    let insert = format!("insert into policy_docs values {values}");
    let upsert = "on conflict (id) do update set note = 'x' returning id";
    let is_new = model.rows.iter().all(|row| row.id != new.id);
    wanted.extend([
        ("select id from policy_docs for update".to_owned(), Ok(locked), true),
        ("update policy_docs set note = 'x'".to_owned(), model.updated(role, false), false),
        (
            "update policy_docs set note = 'x' returning id".to_owned(),
            model.updated(role, true),
            true,
        ),
        ("delete from policy_docs".to_owned(), deleted(false), false),
        ("delete from policy_docs returning id".to_owned(), deleted(true), true),
        (format!("{insert} {upsert}"), model.upserted(role, new), true),
    ]);
    if is_new {
        wanted.push((insert.clone(), model.inserted(role, new, false), false));
        wanted.push((format!("{insert} returning id"), model.inserted(role, new, true), true));
    }
    let mut found = Vec::new();
    for (sql, expected, answers) in wanted {
        session.batch_execute("begin").await.expect("begin");
        let given = run(session, &sql).await;
        session.batch_execute("rollback").await.expect("rollback");
        let fits = match (&given, &expected) {
            (Ok((ids, _)), Ok(expected)) if answers => ids == expected,
            (Ok((_, count)), Ok(expected)) => *count == expected.len() as u64,
            (Err(state), Err(expected)) => state == expected,
            _ => false,
        };
        if !fits {
            found.push(format!("{}: {sql}: {given:?}, not {expected:?}", ROLES[role]));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_policies_match_the_model_on_every_access_path() {
    let seed = number("POLICY_SEED", tests::seed());
    let rounds = number("POLICY_ROUNDS", 12);
    let mut random = StdRng::seed_from_u64(seed);
    let server = Server::start(Options::verifying_plans());
    let admin = connect(&server).await;
    prepare(&admin).await;
    let mut sessions = Vec::new();
    for role in ROLES {
        let session = connect(&server).await;
        session.batch_execute(&format!("set role {role}")).await.expect("a role can be set");
        sessions.push(session);
    }
    for round in 0..rounds {
        let record = |id: i32, random: &mut StdRng| Record {
            id,
            owner: random.random_range(0..3),
            level: random.random_range(0..6),
        };
        let model = Model {
            rows: (1..=ROWS).map(|id| record(id, &mut random)).collect(),
            policies: (0..5).map(|_| Policy::any(&mut random)).collect(),
            forced: random.random_bool(0.5),
        };
        load_model(&admin, &model).await;
        let id = random.random_range(1..2 * ROWS);
        let new = record(id, &mut random);
        for (role, session) in sessions.iter().enumerate() {
            let found = deviations(session, &model, role, new).await;
            assert!(
                found.is_empty(),
                "replay: SEED={seed} POLICY_ROUNDS={} cargo test -p tests --test sql row_security\n{:#?}\n{}",
                round + 1,
                model.policies,
                found.join("\n")
            );
        }
    }
}

#[tokio::test]
async fn policy_that_tests_the_partition_of_a_new_row_is_refused() {
    let server = Server::start(Options::verifying_plans());
    let client = connect(&server).await;
    let setup = "create role guest; create table p (id int) partition by list (id);
        create table closed partition of p default; grant all on p to guest;
        alter table p enable row level security;
        create policy outside on p using (tableoid <> 'closed'::regclass); set role guest";
    rows(&client, setup).await;
    assert_eq!(failure(&client, "insert into p values (1)").await, "0A000");
    assert_eq!(rows(&client, "select count(*) from p").await, ["0"]);
}
