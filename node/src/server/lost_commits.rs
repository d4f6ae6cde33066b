//! Connects the export of lost commits to the SQL layer, which describes them as JSON and SQL. Lost
//! commits are those of a former primary that did not reach the new primary before a failover.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use archive::WallTime;
use protocol::transaction::DecidedTransaction;
use query_processor::Services;
use query_processor::logical::commit_description::{
    CommitDescriber, CommitDescription, SCRIPT_FOOTER, SCRIPT_HEADER,
};
use replication::service::{Describer, LostCommits};
use runtime::Clock;
use types::{SqlError, sqlstate};

#[derive(serde::Serialize)]
struct Line {
    commit_time: WallTime,
    commit_id: String,
    #[serde(flatten)]
    description: CommitDescription,
}

struct Export {
    clock: Arc<dyn Clock>,
    describer: CommitDescriber,
}

impl LostCommits for Export {
    fn survey(&mut self, commit: &DecidedTransaction) -> Result<(), String> {
        self.describer.survey(commit).map_err(|error| error.to_string())
    }

    fn script_header(&self) -> &str {
        SCRIPT_HEADER
    }

    fn script_footer(&self) -> &str {
        SCRIPT_FOOTER
    }

    fn describe(
        &mut self,
        commit: &DecidedTransaction,
        json: &mut dyn Write,
        sql: &mut dyn Write,
    ) -> Result<bool, String> {
        let ahead = u64::try_from(self.clock.ahead_of_wall().as_nanos()).unwrap_or(0);
        let commit_time = WallTime::from_nanos(commit.tau_commit.minus_nanos(ahead).0);
        let mut emit = |description| {
            let line = Line { commit_time, commit_id: commit.id.to_string(), description };
            writeln!(json, "{}", serde_json::to_string(&line).expect("plain data"))
                .map_err(|error| SqlError::new(sqlstate::IO_ERROR, error.to_string()))
        };
        let title = format!("commit {} at {commit_time}", commit.id);
        self.describer.describe(commit, &title, sql, &mut emit).map_err(|error| error.to_string())
    }
}

pub fn describer(services: &Arc<Services>) -> Describer {
    let services = services.clone();
    Arc::new(move |fork, folder: &Path| {
        let describer = CommitDescriber::new(services.clone(), fork, folder)
            .map_err(|error| error.to_string())?;
        Ok(Box::new(Export { clock: services.clock.clone(), describer }) as Box<dyn LostCommits>)
    })
}
