//! Reads the circumstances of a run from the servers: the concurrency mode, the distances, and the
//! cluster's events.

use std::time::Duration;

use html_report::Fault;
use shell::connection::Session;
use tokio::time::{Instant, timeout};
use tokio_postgres::{Client, Error};

use crate::sites::{Site, read_sys_view};

const PINGS: usize = 5;
/// How long an unavailable region may delay the report.
const TIMEOUT: Duration = Duration::from_secs(3);

/// What one site's server reports.
pub(crate) struct Survey {
    pub(crate) server_version: String,
    /// The result of `version()`.
    pub(crate) server: String,
    /// `None` on PostgreSQL.
    pub(crate) concurrency: Option<String>,
    /// From the server to the nearest node of another region.
    pub(crate) round_trip_ms: Option<f64>,
    /// From this process to the server.
    pub(crate) client_round_trip_ms: f64,
}

impl Survey {
    pub(crate) async fn take(session: &Session, site: &Site) -> Result<Survey, Error> {
        let client = &session.client;
        let mut shortest = Duration::MAX;
        for _ in 0..PINGS {
            let sent = Instant::now();
            client.batch_execute("").await?;
            shortest = shortest.min(sent.elapsed());
        }
        let query = "select version(), current_setting('quorate.concurrency', true)";
        let row = client.query_one(query, &[]).await?;
        Ok(Survey {
            server_version: session.server_version.clone(),
            server: row.try_get(0)?,
            concurrency: row.try_get(1)?,
            round_trip_ms: if site.region.is_some() { round_trip_ms(client).await? } else { None },
            client_round_trip_ms: shortest.as_secs_f64() * 1e3,
        })
    }

    /// Reads the round trip again and keeps the shorter one. The server reports a single heartbeat,
    /// which load can only have delayed.
    pub(crate) async fn refine(&mut self, site: &Site) {
        let Some(first) = self.round_trip_ms else { return };
        let again = async { round_trip_ms(&site.open(0).await.ok()?.client).await.ok()? };
        if let Ok(Some(second)) = timeout(TIMEOUT, again).await {
            self.round_trip_ms = Some(first.min(second));
        }
    }
}

async fn round_trip_ms(client: &Client) -> Result<Option<f64>, Error> {
    const QUERY: &str = "select min(nodes.round_trip_ms) from sys.topology own \
         join sys.topology other on other.cluster_id = own.cluster_id and other.region <> own.region \
         join sys.nodes on nodes.node_id = other.node_id where own.is_self and nodes.round_trip_ms > 0";
    read_sys_view(client, QUERY).await?.first().map_or(Ok(None), |row| row.try_get(0))
}

/// The cluster's events since `start`, from the first site that answers.
pub(crate) async fn events(sites: &[Site], start: Instant) -> Vec<Fault> {
    // The query returns ages, because the server's clock may differ from this machine's.
    const QUERY: &str = "select extract(epoch from clock_timestamp() - happened_at)::float8, \
         kind || coalesce(' of node ' || node_id, '') from sys.events \
         where kind not in ('ddl', 'role') order by happened_at desc limit 100";
    for site in sites {
        let read = async { read_sys_view(&site.open(0).await.ok()?.client, QUERY).await.ok() };
        let Ok(Some(rows)) = timeout(TIMEOUT, read).await else { continue };
        let now = start.elapsed().as_secs_f64();
        let events = rows.iter().rev().filter_map(|row| {
            let at = Duration::try_from_secs_f64(now - row.try_get::<_, f64>(0).ok()?).ok()?;
            Some(Fault { name: row.try_get(1).ok()?, from: at, to: at })
        });
        let mut events: Vec<Fault> = events.collect();
        // A failover has an election for each journal.
        events.dedup_by(|later, earlier| {
            later.name == earlier.name && later.from < earlier.from + Duration::from_secs(1)
        });
        return events;
    }
    Vec::new()
}
