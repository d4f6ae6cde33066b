//! The query that the client sends to probe a node's state, and the parsing of its result.
//!
//! Probes have their own connection, because a read timeout cannot tell a slow statement from a
//! stopped node, and the kernel of a paused process still answers TCP keepalives. They use SQL,
//! because applications can reach that port and its answers are authenticated.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio_postgres::{SimpleQueryMessage, SimpleQueryRow};

use crate::connector::Address;

pub(crate) const QUERY: &str = "SELECT global_id, epoch, cluster_id, cluster_role, lag_seconds, \
    node_id, region, sql_addr, reader_addr, ready, is_self, pg_is_in_recovery() AS read_only \
    FROM sys.topology";

/// An overloaded node answers this too, because it reads only a `sys` view.
pub(crate) const ROLE_QUERY: &str = "SELECT cluster_role FROM sys.topology WHERE is_self";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Primary,
    Switching,
    Standby,
    /// The pool cannot use the node's cluster. The cluster is a standby that is still copying its
    /// initial rows, or it is fenced (a replaced primary or a removed standby), or it reports a
    /// role that this client does not know.
    Unusable,
}

#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) global_id: String,
    pub(crate) epoch: u64,
    pub(crate) cluster_id: String,
    pub(crate) node_id: u32,
    pub(crate) role: Role,
    pub(crate) lag_seconds: Option<f64>,
    pub(crate) region: String,
    pub(crate) is_ready: bool,
    /// The probed address serves only reads: it is a reader address, or the cluster is not primary.
    pub(crate) is_read_only: bool,
    /// The SQL and reader addresses of all nodes.
    pub(crate) listed: Vec<Address>,
    /// The ids of all clusters in the global database: the primary and its standbys.
    pub(crate) clusters: BTreeSet<String>,
    pub(crate) round_trip: Duration,
}

impl Report {
    /// Parses the result of the probe query. Returns `None` if the row of the answering node is
    /// missing or malformed.
    pub(crate) fn parse(messages: &[SimpleQueryMessage], round_trip: Duration) -> Option<Report> {
        let rows: Vec<&SimpleQueryRow> = rows(messages).collect();
        let own = rows.iter().find(|row| field(row, "is_self") == Some("t"))?;
        let addresses =
            rows.iter().flat_map(|row| [field(row, "sql_addr"), field(row, "reader_addr")]);
        let clusters = rows.iter().filter_map(|row| field(row, "cluster_id"));
        Some(Report {
            global_id: field(own, "global_id")?.to_owned(),
            epoch: field(own, "epoch")?.parse().ok()?,
            cluster_id: field(own, "cluster_id")?.to_owned(),
            node_id: field(own, "node_id")?.parse().ok()?,
            role: match field(own, "cluster_role")? {
                "primary" => Role::Primary,
                "switching" => Role::Switching,
                "standby" => Role::Standby,
                _ => Role::Unusable,
            },
            lag_seconds: field(own, "lag_seconds").and_then(|lag| lag.parse().ok()),
            region: field(own, "region").unwrap_or_default().to_owned(),
            is_ready: field(own, "ready") == Some("t"),
            is_read_only: field(own, "read_only") == Some("t"),
            listed: addresses.flatten().filter_map(Address::parse).collect(),
            clusters: clusters.map(str::to_owned).collect(),
            round_trip,
        })
    }
}

pub(crate) fn rows(messages: &[SimpleQueryMessage]) -> impl Iterator<Item = &SimpleQueryRow> {
    messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    })
}

fn field<'a>(row: &'a SimpleQueryRow, name: &str) -> Option<&'a str> {
    row.try_get(name).ok().flatten()
}
