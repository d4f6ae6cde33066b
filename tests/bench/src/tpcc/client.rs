//! Runs `quorate bench tpcc` against a server, and reads its report.

use std::path::Path;
use std::process::Command;

use launch::process::output;

use crate::servers::Target;

/// The fields of the client's JSON report that the benchmarks show.
#[derive(Debug, PartialEq, serde::Deserialize)]
pub struct Outcome {
    pub new_orders_per_minute: f64,
    pub retries: u64,
    /// The number of transactions whose attempts all conflicted.
    pub gave_up: u64,
    errors_by_sqlstate: std::collections::BTreeMap<String, u64>,
}

impl Outcome {
    /// Parses the report. Fails if a transaction ended in an error other than a conflict.
    pub fn parse(text: &str) -> Result<Outcome, String> {
        let outcome: Outcome = serde_json::from_str(text)
            .map_err(|error| format!("the report of quorate bench tpcc: {error}:\n{text}"))?;
        let mut errors = outcome.errors_by_sqlstate.iter();
        match errors.find(|(code, _)| !matches!(code.as_str(), "40001" | "40P01")) {
            Some((code, count)) => Err(format!("{count} TPC-C transactions failed with {code}")),
            None => Ok(outcome),
        }
    }
}

pub struct Client<'a> {
    /// The quorate binary, which is also the client for PostgreSQL.
    pub program: &'a Path,
    pub target: &'a Target,
    pub warehouses: u32,
}

impl Client<'_> {
    fn command(&self, action: &str) -> Command {
        let Target { user, port, .. } = self.target;
        let url = format!("postgresql://{user}@127.0.0.1:{port}/postgres?sslmode=disable");
        let mut command = Command::new(self.program);
        command.args(["bench", "tpcc", action, "--quiet", "--url", &url]);
        command.args(["--warehouses", &self.warehouses.to_string()]);
        // These variables would override parts of the URL, or conflict with it.
        for name in ["QUORATE_HOST", "QUORATE_PORT", "QUORATE_USER", "QUORATE_DATABASE"] {
            command.env_remove(name);
        }
        command
    }

    /// Creates, fills and analyzes the tables.
    pub fn load(&self) -> Result<(), String> {
        eprintln!("loading {} warehouses into {}", self.warehouses, self.target.name);
        output(&mut self.command("init"), &format!("loading {}", self.target.name)).map(drop)
    }

    /// The command that runs the transactions and prints the text for [`Outcome::parse`].
    pub fn run_command(&self, clients: u32, seconds: u32, seed: usize) -> Command {
        let mut command = self.command("run");
        command.args(["--json", "--clients", &clients.to_string()]);
        command.args(["--duration", &format!("{seconds}s"), "--seed", &seed.to_string()]);
        command
    }

    /// Fails if a consistency condition does not hold.
    pub fn check(&self) -> Result<(), String> {
        output(&mut self.command("check"), &format!("checking {}", self.target.name)).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tpcc_report_may_have_conflicts_but_no_other_errors() {
        let report = |errors: &str| {
            Outcome::parse(&format!(
                r#"{{"new_orders_per_minute": 90.5, "committed": 7, "retries": 3, "gave_up": 1,
                     "errors_by_sqlstate": {{{errors}}}}}"#
            ))
        };
        let outcome = report(r#""40001": 4"#).expect("conflicts are retried");
        assert_eq!((outcome.new_orders_per_minute, outcome.retries, outcome.gave_up), (90.5, 3, 1));
        let failure = report(r#""40001": 4, "53200": 2"#);
        assert_eq!(failure, Err("2 TPC-C transactions failed with 53200".to_owned()));
        assert!(Outcome::parse("connection refused").is_err());
    }
}
