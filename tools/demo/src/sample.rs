//! Loads the demo's sample data.

use std::time::Duration;

use exit::Exit;
use shell::connection::{self, ConnectOptions};
use tokio::time::Instant;

/// How long a statement is retried. Statements can fail at first, because journal leaders may still
/// be moving, and an overloaded machine causes elections.
const RETRY_LIMIT: Duration = Duration::from_mins(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Sample data. The script is idempotent, because an attempt with an unknown outcome is retried.
const SAMPLE: &str = "
CREATE TABLE IF NOT EXISTS accounts (
  id bigint PRIMARY KEY, owner text NOT NULL, region text NOT NULL, balance numeric(12,2) NOT NULL CHECK (balance >= 0));
CREATE TABLE IF NOT EXISTS transfers (
  id uuid PRIMARY KEY DEFAULT gen_random_uuid(), source bigint NOT NULL REFERENCES accounts,
  target bigint NOT NULL REFERENCES accounts, amount numeric(12,2) NOT NULL, made timestamptz NOT NULL DEFAULT now());
CREATE INDEX IF NOT EXISTS accounts_region_idx ON accounts (region);
INSERT INTO accounts SELECT n, 'owner ' || n, (ARRAY['eu-west', 'us-east', 'ap-south'])[n % 3 + 1], 100
  FROM generate_series(1, 999) AS n ON CONFLICT DO NOTHING;";

/// Loads the sample data. Retries each statement, and reports an error only after [`RETRY_LIMIT`].
pub async fn load(login: &shell::ShellOptions) -> Result<(), Exit> {
    let options = ConnectOptions {
        host: login.host.clone(),
        port: login.port,
        password: login.password.clone(),
        ca_file: login.ca_file.clone(),
        ..ConnectOptions::default()
    };
    for statement in SAMPLE.split_terminator(';') {
        retry(RETRY_LIMIT, || run(&options, statement)).await?;
    }
    Ok(())
}

async fn run(options: &ConnectOptions, statement: &str) -> Result<(), String> {
    let session = connection::open(options, 0, drop).await.map_err(|error| error.to_string())?;
    let result = session.client.batch_execute(statement).await;
    result.map_err(|error| error.as_db_error().map_or(error.to_string(), ToString::to_string))
}

async fn retry<F>(limit: Duration, mut attempt: impl FnMut() -> F) -> Result<(), Exit>
where
    F: Future<Output = Result<(), String>>,
{
    let begun = Instant::now();
    while let Err(reason) = attempt().await {
        if begun.elapsed() >= limit {
            return Err(Exit::failure(format!("could not load the sample data: {reason}")));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn demo_sample_load_reports_only_persistent_errors() {
        let mut answers = vec![Ok(()), Err("no leader".to_owned())];
        let attempt = || std::future::ready(answers.pop().expect("no attempt after a success"));
        assert!(retry(RETRY_LIMIT, attempt).await.is_ok());
        let lasting = retry(Duration::ZERO, || std::future::ready(Err("no leader".to_owned())));
        assert!(lasting.await.is_err_and(|exit| exit.to_string().contains("no leader")));
    }
}
