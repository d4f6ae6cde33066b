//! A node whose files are damaged again and again, alone or beside two healthy peers.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tempfile::TempDir;
use tests::connect::{sqlstate, try_connect};
use tests::server::is_ready;
use tests::{Options, Server, command, forming};
use tokio_postgres::{Error, SimpleQueryMessage};

use super::faults::{self, Damage};
use super::{FOLDERS, SEGMENT, TABLE, holds_data};
use crate::LIMIT;

const PAUSE: Duration = Duration::from_millis(100);
const LOADED_ROWS: u32 = 3000;
const COMMITS_PER_CASE: u32 = 8;
/// With these commits and the filler, the node trims its WAL. It could otherwise rebuild all rows.
const FIRST_COMMITS: u32 = 140;
const FILLER: &str = "create table if not exists filler as
    select repeat('abcdefghij', 100000) from generate_series(1, 10)";
/// The files that describe a process, which every start may write.
const REWRITTEN: [&str; 3] = ["last-quorum", "lock", "running.json"];

/// Why a node does not serve all rows.
#[derive(Debug)]
enum Failure {
    Exited(Option<i32>),
    /// A single node reports corrupt storage, and keeps running.
    Corrupt,
    Wrong(String),
}

/// Between cases, the node is stopped and intact, and the folder `latest` has a copy of its files.
pub struct Subject {
    node: Server,
    peers: Vec<Server>,
    copies: TempDir,
    /// The rows up to this id were acknowledged.
    rows: u32,
}

async fn value(server: &Server, sql: &str) -> Result<String, Error> {
    let messages = try_connect(server).await?.simple_query(sql).await?;
    let values = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    Ok(values.collect())
}

fn insert(first: u32, last: u32) -> String {
    format!(
        "insert into entry select id, md5(id::text) from generate_series({first}, {last}) id
         on conflict do nothing"
    )
}

impl Subject {
    pub async fn new(nodes: usize) -> Subject {
        let mut peers = forming::nodes(nodes, &Options::adjudicators(1));
        let (node, copies) = (peers.pop().expect("a node"), TempDir::new().expect("a folder"));
        let mut subject = Subject { node, peers, copies, rows: LOADED_ROWS };
        let create = "create table if not exists entry (id int primary key, note text)";
        for sql in [create, &insert(1, LOADED_ROWS), FILLER] {
            subject.run(sql).await.expect("loaded");
        }
        subject.verify(FIRST_COMMITS).await.expect("nothing is damaged yet");
        subject.stop(false);
        subject.node.spawn();
        subject.verify(COMMITS_PER_CASE).await.expect("nothing is damaged yet");
        subject.stop(false);
        subject
    }

    /// The kinds of files that the node has, and its main folders.
    pub fn kinds(&self) -> BTreeSet<String> {
        let files = faults::files(&self.node.data_directory());
        files.iter().map(|file| faults::kind(file)).chain(FOLDERS.map(str::to_owned)).collect()
    }

    fn copy(&self, name: &str) -> PathBuf {
        self.copies.path().join(name)
    }

    fn stop(&mut self, kills: bool) {
        if !kills && self.node.is_running() {
            self.node.stop();
        }
        self.node.kill();
        // A node joins again only a few times in an hour.
        for name in ["rejoin.json", "rejoin.json.copy", "damaged"] {
            faults::remove(&self.node.data_directory().join(name));
        }
        if self.copy("latest").exists() {
            faults::remove(&self.copy("earlier"));
            std::fs::rename(self.copy("latest"), self.copy("earlier")).expect("renamed");
        }
        faults::copy(&self.node.data_directory(), &self.copy("latest"));
    }

    /// Repeats `attempt` until it succeeds. Its error is a SQLSTATE, or describes the node's state.
    async fn retry<T>(
        &mut self,
        attempt: impl AsyncFn(&Subject) -> Result<T, String>,
    ) -> Result<T, Failure> {
        let begun = Instant::now();
        while self.node.is_running() {
            let result = tokio::time::timeout(LIMIT, attempt(self)).await;
            match result.unwrap_or_else(|_| Err("no answer".to_owned())) {
                Ok(value) => return Ok(value),
                Err(state) if state == "XX001" && self.peers.is_empty() => {
                    return Err(Failure::Corrupt);
                }
                Err(state) if begun.elapsed() > LIMIT => return Err(Failure::Wrong(state)),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
        Err(Failure::Exited(self.node.wait_exit().code()))
    }

    async fn run(&mut self, sql: &str) -> Result<String, Failure> {
        self.retry(async |it| value(&it.node, sql).await.map_err(|error| sqlstate(&error))).await
    }

    /// Fails unless the node is ready and votes, and no earlier id of it is left.
    fn check_member(&self) -> Result<(), String> {
        let (status, nodes) = (forming::status(&self.node), self.peers.len() + 1);
        if status["storage"]["condition"] == "corrupt" {
            return Err("XX001".to_owned());
        }
        let journal = &status["journals"][0];
        let is_whole = [&status["nodes"], &journal["voters"]]
            .map(|all| all.as_array().map(Vec::len))
            == [Some(nodes); 2];
        let is_well =
            is_whole && journal["is_changing"] == false && is_ready(self.node.http_address());
        if is_well { Ok(()) } else { Err(format!("not healed: {status}")) }
    }

    async fn check_rows(&mut self, server: impl Fn(&Subject) -> &Server) -> Result<(), Failure> {
        let sql = "select count(*) from entry where note = md5(id::text)";
        let count =
            async |it: &Subject| value(server(it), sql).await.map_err(|error| sqlstate(&error));
        match self.retry(count).await? {
            found if found == self.rows.to_string() => Ok(()),
            found => Err(Failure::Wrong(format!("has {found} of {} acknowledged rows", self.rows))),
        }
    }

    /// Checks that the node has all rows, and that all nodes have those that it commits next.
    async fn verify(&mut self, commits: u32) -> Result<(), Failure> {
        self.check_rows(|it| &it.node).await?;
        self.retry(async |it| it.check_member()).await?;
        for _ in 0..commits {
            self.run(&insert(self.rows + 1, self.rows + 1)).await?;
            self.rows += 1;
        }
        for number in 0..=self.peers.len() {
            self.check_rows(|it| it.peers.get(number).unwrap_or(&it.node)).await?;
        }
        Ok(())
    }

    /// Makes the node read all its table files, and waits until they are repaired.
    async fn scrub(&mut self) -> Result<(), Failure> {
        self.retry(async |it| match command::run(&it.node.data_directory(), &["check"]) {
            finished if finished.code == Some(0) => it.check_member(),
            finished => Err(format!("{finished:?}")),
        })
        .await
    }

    /// Each file's name, size and time of change.
    fn listing(&self) -> BTreeSet<(String, u64, SystemTime)> {
        let directory = self.node.data_directory();
        let files = faults::files(&directory).into_iter();
        let describe = |name: String| {
            let file = directory.join(&name).metadata().expect("exists");
            (name, file.len(), file.modified().expect("recorded"))
        };
        files.filter(|name| !REWRITTEN.contains(&name.as_str())).map(describe).collect()
    }

    /// Damages a file of this kind, and returns its name. That is usually the largest table file or
    /// the newest segment.
    fn damage(&self, kind: &str, damage: Damage, random: &mut StdRng) -> Option<String> {
        let directory = self.node.data_directory();
        let mut all = faults::files(&directory);
        let size = |name: &String| directory.join(name).metadata().expect("exists").len();
        let mut files = Vec::from_iter(all.extract_if(.., |name| faults::kind(name) == kind));
        if kind == TABLE {
            files.sort_by_key(size);
        }
        let name = match kind {
            _ if FOLDERS.contains(&kind) => kind.to_owned(),
            TABLE | SEGMENT if random.random_ratio(1, 4) => files.choose(random)?.clone(),
            _ => files.last()?.clone(),
        };
        files.retain(|other| *other != name);
        all.retain(|other| size(other) > 0);
        let other = directory.join(files.choose(random).or_else(|| all.choose(random))?);
        let earlier = self.copy("earlier").join(&name);
        damage.apply(&directory.join(&name), &earlier, &other, random).then_some(name)
    }

    /// Starts the node. If a file is to be unreadable, the returned handle reserves its inode number.
    fn spawn(&mut self, unreadable: Option<&str>) -> Option<File> {
        let open = |name| File::open(self.node.data_directory().join(name)).expect("exists");
        let file = unreadable.map(open);
        if let Some(file) = &file {
            let inode = file.metadata().expect("exists").ino().to_string();
            let library = faults::failed_reads_library(self.copies.path());
            self.node.options_mut().environment = vec![
                ("LD_PRELOAD".into(), library.into()),
                ("UNREADABLE_INODE".into(), inode.into()),
            ];
        }
        self.node.spawn();
        self.node.options_mut().environment.clear();
        file
    }

    /// Runs one case, and says what the node did. After an error, the subject cannot be used again.
    pub async fn try_case(
        &mut self,
        kind: &str,
        damage: Damage,
        random: &mut StdRng,
    ) -> Result<Option<String>, String> {
        let Some(name) = self.damage(kind, damage, random) else { return Ok(None) };
        let (before, rows, logged) = (self.listing(), self.rows, self.node.log().len());
        let _unreadable = self.spawn((damage == Damage::Unreadable).then_some(&*name));
        let is_alone = self.peers.is_empty();
        let mut result = self.verify(COMMITS_PER_CASE).await;
        if result.is_ok() && kind == TABLE && !is_alone {
            result = self.scrub().await;
        }
        let log = self.node.log().split_off(logged);
        let has_only_copy = is_alone && holds_data(kind);
        let outcome = match result {
            Ok(())
                if kind == TABLE
                    && log.contains("could not be opened")
                    && log.contains("new id") =>
            {
                Err("gave up its id although its WAL is intact".to_owned())
            }
            Ok(()) => {
                Ok(log.split('"').find(|text| text.contains("under a new id")).unwrap_or("served"))
            }
            Err(Failure::Corrupt) if kind == TABLE => Ok("refused reads"),
            Err(Failure::Corrupt) => Err("reports corrupt storage".to_owned()),
            Err(Failure::Wrong(problem)) => Err(problem),
            Err(Failure::Exited(code)) => {
                let after = self.listing();
                let changed =
                    Vec::from_iter(before.symmetric_difference(&after).map(|file| &file.0));
                // A node can meet a bad block after it has opened, and has written to its WAL.
                let has_opened = kind == TABLE && after.iter().any(|it| it.0 == "storage/corrupt");
                match code {
                    Some(8) if has_only_copy && (has_opened || changed.is_empty()) => Ok("exited"),
                    _ => Err(format!("exited with {code:?}, and changed or deleted {changed:?}")),
                }
            }
        };
        let last_lines = Vec::from_iter(log.lines().skip(log.lines().count().saturating_sub(8)));
        let outcome =
            outcome.map_err(|it| format!("{name}: {it}\n  {}", last_lines.join("\n  ")))?;
        if has_only_copy {
            self.node.kill();
            faults::restore(&self.copy("latest"), &self.node.data_directory());
            self.rows = rows;
        } else {
            self.stop(random.random());
        }
        Ok(Some(outcome.to_owned()))
    }
}
