//! Runs a script of lost commits as `psql -f` does, so that the tests need no psql. It knows only
//! the meta-commands of those scripts, and reads them line by line.

use std::collections::HashMap;

use tests::Server;
use tests::connect::{config, connect, connect_as};
use tokio_postgres::{Client, SimpleQueryMessage};

#[derive(Debug, Default, PartialEq)]
pub struct Output {
    /// The lines of `\echo`.
    pub lines: Vec<String>,
    /// The error that has ended the script, for which psql exits with 3.
    pub error: Option<String>,
}

pub async fn connect_to(server: &Server, database: &str) -> Client {
    connect_as(server, config(server).dbname(database)).await.expect("connected")
}

struct Psql<'a> {
    server: &'a Server,
    client: Client,
    variables: HashMap<String, String>,
    /// For each open `\if`, whether its condition holds.
    conditions: Vec<bool>,
    query: String,
    output: Output,
}

/// Unlike in psql, `\! SQL` runs a statement in another session.
pub async fn run(server: &Server, script: &str) -> Output {
    let mut psql = Psql {
        server,
        client: connect(server).await,
        variables: HashMap::new(),
        conditions: Vec::new(),
        query: String::new(),
        output: Output::default(),
    };
    for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with("-- ")) {
        psql.read(line).await;
        if psql.output.error.is_some() {
            break;
        }
    }
    psql.output
}

impl Psql<'_> {
    fn is_on(&self, name: &str) -> bool {
        matches!(&self.variables[name][..], "on" | "t")
    }

    fn set(&mut self, name: &str, value: &str) {
        self.variables.insert(name.to_owned(), value.to_owned());
    }

    async fn read(&mut self, line: &str) {
        let is_active = self.conditions.iter().all(|holds| *holds);
        match line.split_once(' ').unwrap_or((line, "")) {
            (r"\if", name) => self.conditions.push(is_active && self.is_on(&name[1..])),
            (r"\endif", _) => assert!(self.conditions.pop().is_some()),
            _ if !is_active => {}
            (r"\set", assignment) => {
                let (name, value) = assignment.split_once(' ').expect("a value");
                self.set(name, value);
            }
            (r"\echo", text) => {
                let message = &self.variables["LAST_ERROR_MESSAGE"];
                self.output.lines.push(text.replace(":LAST_ERROR_MESSAGE", message));
            }
            (r"\connect", arguments) => {
                let database = arguments.split("''").nth(1).expect("a quoted name");
                self.client = connect_to(self.server, database).await;
            }
            (r"\!", sql) => super::run(self.server, sql).await,
            _ => {
                self.query += &line.trim_suffix(r"\gset").replace(r"\;", ";");
                self.query.push('\n');
                if line.ends_with(r"\gset") || line.ends_with(';') && !line.ends_with(r"\;") {
                    self.send(line.ends_with(r"\gset")).await;
                }
            }
        }
    }

    async fn send(&mut self, stores_result: bool) {
        let result = self.client.simple_query(&std::mem::take(&mut self.query)).await;
        self.set("ERROR", if result.is_err() { "on" } else { "off" });
        match result {
            Ok(messages) => {
                for message in messages {
                    if stores_result && let SimpleQueryMessage::Row(row) = message {
                        self.set(row.columns()[0].name(), row.get(0).expect("not null"));
                    }
                }
            }
            Err(error) => {
                let message = error.as_db_error().expect("a server's error").message();
                self.set("LAST_ERROR_MESSAGE", message);
                self.output.error = self.is_on("ON_ERROR_STOP").then(|| message.to_owned());
            }
        }
    }
}
