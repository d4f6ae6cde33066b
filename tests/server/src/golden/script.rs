//! Runs the SQL scripts in `golden/`, whose syntax `golden/README.md` describes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use super::path;
use crate::connect::{config, connect_as, rows, sqlstate};
use crate::server::Server;
use crate::wait::poll_async;

const UNTIL_LIMIT: Duration = Duration::from_mins(2);
/// The pause between two checks while a script waits for a condition. It is short, because the
/// condition may hold only for the duration of a few commits.
const UNTIL_PAUSE: Duration = Duration::from_millis(1);

type Answer = Result<Vec<SimpleQueryMessage>, Error>;

/// The sessions of a script that has run. They stay open until this is dropped.
#[derive(Default)]
pub struct Sessions {
    clients: HashMap<String, Arc<Client>>,
    answers: Vec<(String, Answer)>,
    background: Vec<(String, JoinHandle<Answer>)>,
}

impl Sessions {
    /// Runs `NAME.sql`. The statements marked `\fails` must fail, and all others must succeed.
    pub async fn write(server: &Server, name: &str) -> Sessions {
        let sessions = Sessions::run(server, name).await;
        let is_unexpected =
            |(line, answer): &&(String, Answer)| answer.is_err() != line.starts_with("\\fails ");
        let unexpected: Vec<_> = sessions.answers.iter().filter(is_unexpected).collect();
        assert!(unexpected.is_empty(), "{name}.sql: {unexpected:#?}");
        sessions
    }

    /// Call this after the node was killed. Panics unless every `\background` statement of the
    /// script was still running at the kill.
    pub async fn assert_interrupted(self) {
        for (line, task) in self.background {
            let answer = task.await.expect("the client does not panic");
            assert!(
                answer.as_ref().is_err_and(|error| error.code().is_none()),
                "{line}: {answer:?}"
            );
        }
    }

    async fn run(server: &Server, name: &str) -> Sessions {
        let script = std::fs::read_to_string(path(&format!("{name}.sql")));
        let script = script.expect("the script exists").replace("\n    ", " ");
        let (mut sessions, mut current) = (Sessions::default(), "postgres");
        for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
            match line.strip_prefix("\\connect ") {
                Some(session) => current = session,
                None => {
                    let client = sessions.client(server, current).await;
                    sessions.execute(client, line).await;
                }
            }
        }
        sessions
    }

    async fn client(&mut self, server: &Server, session: &str) -> Arc<Client> {
        if !self.clients.contains_key(session) {
            let database = session.split(' ').next().unwrap_or(session);
            let client = connect_as(server, config(server).dbname(database)).await;
            let client = client.expect("the database accepts connections");
            self.clients.insert(session.to_owned(), Arc::new(client));
        }
        self.clients[session].clone()
    }

    async fn execute(&mut self, client: Arc<Client>, line: &str) {
        if let Some(sql) = line.strip_prefix("\\background ").map(str::to_owned) {
            let task = tokio::spawn(async move { client.simple_query(&sql).await });
            self.background.push((line.to_owned(), task));
        } else if let Some(sql) = line.strip_prefix("\\until ") {
            let begun = Instant::now();
            while rows(&client, sql).await != ["t"] {
                assert!(begun.elapsed() < UNTIL_LIMIT, "{line}");
                // Back off, so that a long wait leaves the CPU to the node.
                tokio::time::sleep(UNTIL_PAUSE.max(begun.elapsed() / 200)).await;
            }
        } else {
            let answer = client.simple_query(line.trim_prefix("\\fails ")).await;
            self.answers.push((line.to_owned(), answer));
        }
    }
}

/// Runs `NAME.sql`, and returns what `NAME.out` should contain.
pub async fn transcript(server: &Server, name: &str) -> String {
    let mut lines = Vec::new();
    for (statement, answer) in Sessions::run(server, name).await.answers {
        lines.push(statement);
        lines.extend(answer.as_ref().err().map(|error| format!("  ERROR {}", sqlstate(error))));
        for message in answer.unwrap_or_default() {
            if let SimpleQueryMessage::Row(row) = message {
                let fields: Vec<_> =
                    (0..row.len()).map(|at| row.get(at).unwrap_or("NULL")).collect();
                lines.push(format!("  {}", fields.join("|")));
            }
        }
    }
    lines.join("\n") + "\n"
}

/// Returns true if no vector index of the database awaits its rebuild, or on a standby.
pub const ARE_REBUILT: &str = "select count(*) = 0 or pg_is_in_recovery() from sys.stale_indexes
    where reason like '%background job%'";

/// Runs `NAME-use.sql` for each name, and panics unless the answers are those in `NAME-use.out`.
pub async fn assert_answers(server: &Server, names: &[&str]) {
    // These scripts list the indexes of tables with vector indexes, and a rebuild adds one.
    for (script, database) in [("objects", "postgres"), ("options", "options")] {
        if !names.contains(&script) {
            continue;
        }
        let client = connect_as(server, config(server).dbname(database)).await;
        let client = client.expect("the database accepts connections");
        let is_rebuilt = poll_async(UNTIL_LIMIT, || async {
            (rows(&client, ARE_REBUILT).await == ["t"]).then_some(())
        });
        assert!(is_rebuilt.await.is_some(), "{}", server.log());
    }
    for name in names {
        let expected = std::fs::read_to_string(path(&format!("{name}-use.out")));
        let expected = expected.expect("the answers are recorded");
        let found = transcript(server, &format!("{name}-use")).await;
        for (line, (found, expected)) in (1..).zip(found.lines().zip(expected.lines())) {
            assert_eq!(found, expected, "line {line} of {name}-use.out");
        }
        assert_eq!(found, expected);
    }
}
