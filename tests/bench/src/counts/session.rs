//! A blocking client connection.

use std::error::Error;
use std::io::Cursor;
use std::pin::pin;

use futures::SinkExt;
use tokio::runtime::{Builder, Runtime};
use tokio_postgres::{Client, Config, NoTls};

use crate::servers::Target;

pub struct Session {
    client: Client,
    runtime: Runtime,
}

fn describe(error: tokio_postgres::Error) -> String {
    let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
    format!("{error}{cause}")
}

impl Session {
    pub fn connect(target: &Target) -> Result<Session, String> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| format!("runtime: {error}"))?;
        let mut config = Config::new();
        config.host("127.0.0.1").port(target.port).user(target.user).dbname("postgres");
        let (client, connection) = runtime.block_on(config.connect(NoTls)).map_err(describe)?;
        runtime.spawn(connection);
        Ok(Session { client, runtime })
    }

    /// Runs statements with the simple query protocol.
    pub fn batch(&self, sql: &str) -> Result<(), String> {
        self.runtime.block_on(self.client.batch_execute(sql)).map_err(describe)
    }

    /// Runs one statement, and returns the number of rows that it changed.
    pub fn execute(&self, sql: &str) -> Result<u64, String> {
        self.runtime.block_on(self.client.execute(sql, &[])).map_err(describe)
    }

    /// Prepares `sql` and runs it once for each key. Returns the total number of rows changed or
    /// returned.
    pub fn for_each_key(&self, sql: &str, keys: impl Iterator<Item = i32>) -> Result<u64, String> {
        let work = async {
            let statement = self.client.prepare(sql).await?;
            let mut rows = 0;
            for key in keys {
                rows += self.client.execute(&statement, &[&key]).await?;
            }
            Ok(rows)
        };
        self.runtime.block_on(work).map_err(describe)
    }

    /// Prepares a query that returns one count, runs it `times` times, and returns the sum.
    pub fn sum_of_counts(&self, sql: &str, times: u32) -> Result<u64, String> {
        let work = async {
            let statement = self.client.prepare(sql).await?;
            let mut sum = 0;
            for _ in 0..times {
                let count: i64 = self.client.query_one(&statement, &[]).await?.try_get(0)?;
                sum += count.unsigned_abs();
            }
            Ok(sum)
        };
        self.runtime.block_on(work).map_err(describe)
    }

    /// Runs a COPY FROM STDIN with `chunks` as its input, and returns the number of rows.
    pub fn copy(&self, sql: &str, chunks: impl Iterator<Item = String>) -> Result<u64, String> {
        let work = async {
            let mut sink = pin!(self.client.copy_in::<_, Cursor<String>>(sql).await?);
            for chunk in chunks {
                sink.send(Cursor::new(chunk)).await?;
            }
            sink.finish().await
        };
        self.runtime.block_on(work).map_err(describe)
    }
}
