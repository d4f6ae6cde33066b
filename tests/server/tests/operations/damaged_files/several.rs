//! Damages the WAL entries, tables and indexes of several nodes at once, as a seed [plans](super::plan) it.
//!
//! If the oracle finds an intact copy of everything, the cluster must heal without a command. Otherwise it must
//! keep what it has through restarts, and heal when the damage is undone. No answer may ever be wrong.
//!
//! `SEED` is the first seed, and `DAMAGE_ROUNDS` the number of seeds.
//!
//! Checks: D1, R1

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

use memchr::memmem;
use sha2::{Digest, Sha512};
use tempfile::TempDir;
use tests::connect::{sqlstate, try_connect};
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server, command, forming};
use tokio_postgres::SimpleQueryMessage;

use super::faults::{self, Flip};
use super::plan::{History, NOTES, Node, OBJECTS, Object, Plan, TABLES, Verdict};

/// A repair may wait 30 s for an absent node, and then copy all rows.
const LIMIT: Duration = Duration::from_secs(150);
/// How long the test waits for a state that only makes its next step more interesting.
const PATIENCE: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(200);
const ROWS: i32 = 300;
/// A row that no commit after the load changes.
const MIDDLE_ROW: i32 = 150;
const TABLE_FILES: &str = "storage/keyspaces/1/tables";

type Finding = String;

/// SQL for `parts` times 64 bytes that do not compress, and that only `salt` and `number` give.
fn hashes(salt: i32, number: &str, parts: i32) -> String {
    let part = |part| format!("sha512(int4send({salt} * 100000 + {number} * 16 + {part}))");
    Vec::from_iter((0..parts).map(part)).join(" || ")
}

fn first_hash(salt: i32, number: i32) -> Vec<u8> {
    Sha512::digest((salt * 100_000 + number * 16).to_be_bytes()).to_vec()
}

/// Bytes that are in a file only if it has the value of [`hashes`].
fn marker(salt: i32, number: i32) -> Vec<u8> {
    first_hash(salt, number)[16..32].to_vec()
}

const NOTE_SALT: i32 = 9;

impl Object {
    fn salt(self) -> i32 {
        OBJECTS.iter().position(|one| *one == self).expect("listed") as i32
    }

    /// The row in the middle of the object.
    fn middle(self) -> i32 {
        if matches!(self, Object::Table(_)) {
            return MIDDLE_ROW;
        }
        // A key stores these two bytes in another form.
        let is_plain =
            |row: &i32| marker(self.salt(), *row).iter().all(|it| ![0, 255].contains(it));
        let distance = |row: &i32| first_hash(self.salt(), *row)[0].abs_diff(128);
        (1..=ROWS).filter(is_plain).min_by_key(distance).expect("there are rows")
    }

    fn marker(self) -> Vec<u8> {
        marker(self.salt(), self.middle())
    }
}

async fn value(server: &Server, sql: &str) -> Result<String, String> {
    let query = async { try_connect(server).await?.simple_query(sql).await };
    let answer = tokio::time::timeout(PATIENCE, query).await.map_err(|_| "no answer")?;
    let messages = answer.map_err(|error| sqlstate(&error))?;
    let values = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    Ok(values.collect())
}

struct Run {
    plan: Plan,
    servers: Vec<Server>,
    flips: Vec<Flip>,
    /// How many rows each table has got since the damage.
    written: i32,
}

impl Run {
    fn nodes(&self, is_wanted: impl Fn(&Node) -> bool) -> Vec<usize> {
        self.plan
            .start_order
            .iter()
            .copied()
            .filter(|at| is_wanted(&self.plan.nodes[*at]))
            .collect()
    }

    /// The nodes that must serve SQL after the damage.
    fn serving(&self) -> Vec<usize> {
        self.nodes(|node| !node.is_witness && node.history != History::OldCopy)
    }

    /// Repeats `attempt` on a node until it succeeds.
    async fn retry<T>(
        &mut self,
        node: usize,
        what: &str,
        attempt: impl AsyncFn(&Server) -> Result<T, String>,
    ) -> Result<T, Finding> {
        let begun = Instant::now();
        loop {
            let failure = match attempt(&self.servers[node]).await {
                Ok(value) => return Ok(value),
                Err(failure) => failure,
            };
            if !self.servers[node].is_running() {
                return Err(format!("node {} has exited before {what}", node + 1));
            }
            if begun.elapsed() > LIMIT {
                return Err(format!("node {} fails {what}: {failure}", node + 1));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn run(&mut self, node: usize, sql: &str) -> Result<String, Finding> {
        self.retry(node, sql, async |server| value(server, sql).await).await
    }

    /// A query that needs a lost object may also fail with XX001.
    async fn expect(
        &mut self,
        node: usize,
        (sql, expected): (&str, i32),
        is_lost: bool,
    ) -> Result<(), Finding> {
        let read = async |server: &Server| match value(server, sql).await {
            Err(state) if is_lost && state == "XX001" => Ok(None),
            read => read.map(Some),
        };
        match self.retry(node, sql, read).await? {
            Some(found) if found != expected.to_string() => {
                Err(format!("node {} answers {found} instead of {expected} to {sql}", node + 1))
            }
            Some(_) | None => Ok(()),
        }
    }

    async fn load(plan: Plan) -> Result<Run, Finding> {
        let options = Options::adjudicators(plan.journals).with(&[
            "--min-election-timeout=1500ms",
            "--version-retention=2s",
            "--cache=128MiB",
        ]);
        let of_node = |node: &Node| match node.is_witness {
            true => options.clone().with(&["--role", "witness"]),
            false => options.clone(),
        };
        let servers = forming::nodes_of(plan.nodes.iter().map(of_node).collect(), None);
        let mut run = Run { plan, servers, flips: Vec::new(), written: 0 };
        for table in 0..TABLES {
            let key = hashes(Object::Index(table).salt(), "page", 4);
            let body = hashes(Object::Table(table).salt(), "i", 12);
            let load = format!(
                "create table if not exists t{table} (id int primary key, page int, n int, body bytea)
                     with (autovacuum_enabled = off);
                 create index if not exists i{table} on t{table} (({key}));
                 insert into t{table} select i, i, 0, {body} from generate_series(1, {ROWS}) i
                     on conflict do nothing"
            );
            run.run(0, &load).await?;
        }
        run.run(0, "create table if not exists notes (id int primary key, body bytea)").await?;
        for node in run.nodes(|node| !node.is_witness) {
            run.run(node, "table notes; checkpoint").await?;
        }
        Ok(run)
    }

    /// Commits the notes, and ends all nodes.
    async fn write_history(&mut self) -> Result<(), Finding> {
        let old = TempDir::new().expect("a folder");
        let (old, copied) =
            (old.path().join("data"), self.nodes(|it| it.history == History::OldCopy));
        for &node in &copied {
            self.servers[node].stop();
            faults::copy(&self.servers[node].data_directory(), &old);
            self.servers[node].restart();
        }
        for node in self.nodes(|node| node.history == History::Lagging) {
            self.servers[node].stop();
        }
        let holders = self.nodes(|node| !node.is_witness && node.history != History::Lagging);
        if self.plan.updates {
            self.run(holders[0], "update t0 set n = 1 where id % 4 = 1").await?;
        }
        for note in 0..NOTES {
            let body = hashes(NOTE_SALT, &note.to_string(), 1);
            let insert =
                format!("insert into notes values ({note}, {body}) on conflict do nothing");
            self.run(holders[0], &insert).await?;
        }
        for node in holders {
            self.run(node, "table notes").await?;
        }
        std::thread::scope(|scope| {
            for (server, node) in self.servers.iter_mut().zip(&self.plan.nodes) {
                match node.history {
                    History::Stopped => drop(scope.spawn(|| server.stop())),
                    History::Killed | History::Lagging | History::OldCopy => server.kill(),
                }
            }
        });
        copied.iter().for_each(|node| faults::restore(&old, &self.servers[*node].data_directory()));
        Ok(())
    }

    fn damage(&mut self) {
        for (server, node) in self.servers.iter().zip(&self.plan.nodes) {
            let directory = server.data_directory();
            for object in &node.bad_blocks {
                let flips = Flip::all(&directory.join(TABLE_FILES), &object.marker());
                assert!(!flips.is_empty(), "{object:?} is in no file");
                self.flips.extend(flips);
            }
            for note in &node.bad_entries {
                let marker = marker(NOTE_SALT, *note as i32);
                self.flips.extend(Flip::all(&directory.join("journal"), &marker));
            }
            if node.loses_wal {
                ["journal", "journal.end"]
                    .iter()
                    .for_each(|it| faults::remove(&directory.join(it)));
            }
        }
    }

    /// The markers of the notes and the objects that are intact in a file whose path starts with `folder`.
    /// What a node has set aside does not count.
    fn intact(&self, folder: &str) -> BTreeSet<String> {
        let notes = (0..NOTES).map(|note| (format!("note {note}"), marker(NOTE_SALT, note as i32)));
        let objects = OBJECTS.map(|object| (format!("{object:?}"), object.marker()));
        let (mut wanted, mut found) = (Vec::from_iter(notes.chain(objects)), BTreeSet::new());
        for directory in self.servers.iter().map(Server::data_directory) {
            let mut files = faults::files(&directory);
            files.retain(|name| name.starts_with(folder) && !name.starts_with("damaged"));
            for name in files {
                let bytes = std::fs::read(directory.join(name)).expect("readable");
                let held =
                    wanted.extract_if(.., |(_, marker)| memmem::find(&bytes, marker).is_some());
                found.extend(held.map(|(name, _)| name));
            }
        }
        found
    }

    /// Waits until the node has opened its files, or has given up.
    fn wait_opened(&mut self, node: usize) {
        let server = &mut self.servers[node];
        if !self.plan.nodes[node].loses_wal {
            poll(PATIENCE, || {
                (!server.is_running() || !forming::status(server).is_null()).then_some(())
            });
        }
    }

    fn restart(&mut self, node: usize) {
        self.servers[node].kill();
        self.servers[node].spawn();
    }

    /// Starts all nodes but an old copy.
    async fn start(&mut self, is_late: bool) {
        let began = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
        let mut nodes = self.nodes(|node| node.history != History::OldCopy);
        let is_last =
            |node: &mut usize| is_late && self.plan.nodes[*node].history == History::Lagging;
        let last = Vec::from_iter(nodes.extract_if(.., is_last));
        nodes.iter().for_each(|node| self.servers[*node].spawn());
        let donors = self.nodes(|node| !node.is_witness && node.history != History::Lagging);
        let begun = Instant::now();
        for server in donors.iter().map(|node| &self.servers[*node]).filter(|_| !last.is_empty()) {
            while metric(server, "quorate_storage_horizon_seconds") < Some(began)
                && begun.elapsed() < PATIENCE
            {
                // Only commits move the horizon. A failure is noticed later.
                let write =
                    "insert into notes values (-1, '') on conflict (id) do update set body = ''";
                let _ = value(server, write).await;
                tokio::time::sleep(PAUSE).await;
            }
        }
        last.iter().for_each(|node| self.servers[*node].spawn());
        nodes.extend(last);
        nodes.iter().for_each(|node| self.wait_opened(*node));
        if let Some(node) = self.plan.interrupted.filter(|node| nodes.contains(node)) {
            self.restart(node);
            self.wait_opened(node);
        }
    }

    /// Adds an entry to the middle of each index. That does not read the index.
    async fn write(&mut self) -> Result<(), Finding> {
        self.written += 1;
        let (node, id) = (self.serving()[0], ROWS + self.written);
        for table in 0..TABLES {
            let page = Object::Index(table).middle();
            let insert =
                format!("insert into t{table} values ({id}, {page}) on conflict do nothing");
            self.run(node, &insert).await?;
        }
        Ok(())
    }

    async fn read(&mut self, node: usize, lost: &BTreeSet<Object>) -> Result<(), Finding> {
        let notes =
            format!("select count(*) from notes where body = {}", hashes(NOTE_SALT, "id", 1));
        self.expect(node, (&notes, NOTES as i32), false).await?;
        for number in 0..TABLES {
            let (table, index) = (Object::Table(number), Object::Index(number));
            let (body, is_updated) =
                (hashes(table.salt(), "id", 1), self.plan.updates && number == 0);
            let rows = format!(
                "select count(*) from t{number} where substr(body, 1, 64) = {body}
                 and n = ({is_updated} and id % 4 = 1)::int"
            );
            self.expect(node, (&format!("{rows} and id <= 50"), 50), false).await?;
            self.expect(node, (&rows, ROWS), lost.contains(&table)).await?;
            let keys = ["page", &index.middle().to_string()].map(|it| hashes(index.salt(), it, 4));
            let entries = format!(
                "set enable_seqscan = off; select count(*) from t{number} where {} = {}",
                keys[0], keys[1]
            );
            let is_lost = lost.contains(&table) || lost.contains(&index);
            self.expect(node, (&entries, 1 + self.written), is_lost).await?;
        }
        Ok(())
    }

    async fn write_and_read(&mut self, lost: &BTreeSet<Object>) -> Result<(), Finding> {
        self.write().await?;
        for node in self.serving() {
            self.read(node, lost).await?;
        }
        Ok(())
    }

    /// `is_logged` says whether the WALs can become intact again.
    async fn verify_healed(&mut self, is_logged: bool) -> Result<(), Finding> {
        self.write_and_read(&BTreeSet::new()).await?;
        for node in self.nodes(|node| is_logged && node.history != History::OldCopy) {
            let check = async |server: &Server| {
                let finished = command::run(&server.data_directory(), &["check"]);
                if finished.code == Some(0) { Ok(()) } else { Err(format!("{finished:?}")) }
            };
            self.retry(node, "quorate check", check).await?;
        }
        for node in self.nodes(|node| node.history == History::OldCopy) {
            self.servers[node].spawn();
            let read = match self.plan.nodes[node].is_witness {
                true => Ok(()),
                false => self.read(node, &BTreeSet::new()).await,
            };
            let server = &mut self.servers[node];
            let is_refused = !server.is_running() && server.wait_exit().code() == Some(6);
            read.or_else(|finding| if is_refused { Ok(()) } else { Err(finding) })?;
            self.write_and_read(&BTreeSet::new()).await?;
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<Verdict, Finding> {
        self.write_history().await?;
        self.damage();
        let is_logged =
            self.intact("journal").iter().filter(|it| it.starts_with("note")).count() == NOTES;
        let (verdict, before) = (self.plan.judge(is_logged), self.intact(""));
        eprintln!("  {verdict:?}");
        self.start(self.plan.is_late && verdict != Verdict::CommitLost).await;
        if verdict == Verdict::Intact {
            return self.verify_healed(is_logged).await.map(|()| verdict);
        }
        if let Verdict::Unreadable(lost) = &verdict {
            self.write_and_read(lost).await?;
            self.restart(self.serving()[0]);
            self.write_and_read(lost).await?;
        }
        self.servers.iter_mut().for_each(Server::kill);
        // The first copy of a lost object is in the WAL, which may be trimmed.
        let after = self.intact("");
        let mut removed = before.difference(&after).filter(|name| match &verdict {
            Verdict::Unreadable(lost) => lost.iter().all(|object| format!("{object:?}") != **name),
            Verdict::Intact | Verdict::CommitLost => name.starts_with("note"),
        });
        if let Some(name) = removed.next() {
            return Err(format!("a start has removed the last intact copy of {name}"));
        }
        self.flips.iter().for_each(Flip::undo);
        self.start(false).await;
        self.verify_healed(true).await.map(|()| verdict)
    }
}

async fn try_seed(seed: u64) -> Result<Verdict, Finding> {
    let plan = Plan::of(seed);
    eprintln!("seed {seed}: {plan:?}");
    let mut run = Run::load(plan).await?;
    run.finish().await.map_err(|finding| {
        for (number, server) in (1..).zip(&run.servers) {
            let log = server.log();
            let last = Vec::from_iter(log.lines().skip(log.lines().count().saturating_sub(12)));
            eprintln!("the log of node {number} ends with:\n{}", last.join("\n"));
        }
        format!(
            "{finding}\nreplay: SEED={seed} cargo test -p tests --test operations random_damage"
        )
    })
}

/// Runs the first seed whose plan `is_wanted` accepts, and which has no further complications.
async fn run_first(expected: Verdict, is_wanted: impl Fn(&Plan, &[Node]) -> bool) {
    let is_plain = |plan: &Plan| plan.journals == 1 && plan.interrupted.is_none();
    let seed = (0..).find(|seed| {
        let plan = Plan::of(*seed);
        is_plain(&plan) && is_wanted(&plan, &plan.nodes)
    });
    let verdict = try_seed(seed.expect("the seeds have no end")).await;
    assert_eq!(verdict.unwrap_or_else(|finding| panic!("{finding}")), expected);
}

fn has_only(node: &Node, history: History, bad_blocks: &[Object]) -> bool {
    node.history == history && node.bad_blocks.iter().eq(bad_blocks) && !node.loses_wal
}

#[tokio::test]
async fn random_damage_to_several_nodes_costs_nothing_that_has_an_intact_copy() {
    let rounds = std::env::var("DAMAGE_ROUNDS").map_or(1, |text| text.parse().expect("a number"));
    let (first, mut findings) = (tests::seed(), Vec::new());
    for seed in first..first + rounds {
        findings.extend(try_seed(seed).await.inspect_err(|it| eprintln!("FAILED {it}")).err());
    }
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

#[tokio::test]
async fn two_killed_nodes_with_different_bad_entries_heal_beside_a_lagging_one() {
    run_first(Verdict::Intact, |plan, nodes| {
        let is_hit =
            |node: &Node| has_only(node, History::Killed, &[]) && !node.bad_entries.is_empty();
        matches!(nodes, [one, two, three] if is_hit(one) && is_hit(two)
            && one.bad_entries.is_disjoint(&two.bad_entries)
            && three.history == History::Lagging && !plan.is_late)
    })
    .await;
}

#[tokio::test]
async fn single_node_serves_across_restarts_after_a_write_to_a_bad_index_block() {
    let index = Object::Index(0);
    run_first(Verdict::Unreadable([index].into()), |_, nodes| {
        matches!(nodes, [node] if has_only(node, History::Stopped, &[index]) && node.bad_entries.is_empty())
    })
    .await;
}

#[tokio::test]
async fn late_node_whose_replay_needs_its_bad_block_supplies_the_only_copy_of_other_rows() {
    run_first(Verdict::Intact, |plan, nodes| {
        matches!(nodes, [holder, late, witness] if witness.is_witness && plan.updates && plan.is_late
            && has_only(holder, History::Stopped, &[Object::Table(1)])
            && has_only(late, History::Lagging, &[Object::Table(0)])
            && holder.bad_entries.is_empty() && witness.bad_entries.is_empty())
    })
    .await;
}

#[tokio::test]
async fn node_that_has_lost_its_wal_supplies_the_only_copy_of_some_rows() {
    run_first(Verdict::Intact, |_, nodes| {
        matches!(nodes, [holder, other, witness] if witness.is_witness
            && has_only(holder, History::Stopped, &[Object::Table(1)])
            && other.loses_wal && other.bad_blocks.is_empty()
            && has_only(witness, History::Stopped, &[]) && holder.bad_entries.is_empty())
    })
    .await;
}

#[tokio::test]
async fn node_with_a_bad_block_keeps_its_wal_beyond_the_limit_for_an_absent_donor() {
    let options = Options::adjudicators(1).with(&["--max-journal-retention=1MiB"]);
    let witness = options.clone().with(&["--role", "witness"]);
    let servers = forming::nodes_of(vec![options.clone(), options, witness], None);
    let mut run = Run { plan: Plan::of(0), servers, flips: Vec::new(), written: 0 };
    let (object, count) = (Object::Table(0), "select count(body) from t");
    let steps = async {
        let body = hashes(object.salt(), "i", 12);
        let load = format!(
            "create table if not exists t as select {body} as body from generate_series(1, {ROWS}) i;
             create table if not exists filler (body text)"
        );
        run.run(0, &load).await?;
        run.expect(1, (count, ROWS), false).await?;
        run.servers[1].stop();
        run.servers[0].stop();
        Flip::all(&run.servers[0].data_directory().join(TABLE_FILES), &object.marker());
        run.servers[0].spawn();
        let fails = async |server: &Server| match value(server, count).await {
            Err(state) if state == "XX001" => Ok(()),
            other => Err(format!("{other:?}")),
        };
        run.retry(0, "the read of the bad block", fails).await?;
        let segment = run.servers[2].data_directory().join("journal/0000000000000001.log");
        let fill = async |server: &Server| {
            value(server, "insert into filler values (repeat(md5('x'), 1 << 17))").await?;
            value(server, "checkpoint").await?;
            if segment.exists() { Err("the witness has not trimmed".to_owned()) } else { Ok(()) }
        };
        run.retry(0, "the load", fill).await?;
        run.servers[1].spawn();
        run.expect(0, (count, ROWS), false).await
    };
    assert_eq!(steps.await, Ok(()));
}
