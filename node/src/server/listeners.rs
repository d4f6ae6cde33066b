//! Binds all of a node's ports before the node does any other work, so that a start that fails on a
//! port conflict has changed nothing.

use std::net::SocketAddr;

use exit::{Code, Exit};
use membership::Role;
use membership::member::identity::FORMAT;
use membership::transfer::join::JoinRequest;
use protocol::storage_shard::StorageShard;
use tokio::net::TcpListener;

use super::serving::{SqlAddress, bind};
use crate::cli::StartOptions;
use crate::cli::address::{ListenAddress, with_port};

pub struct Listeners {
    /// The read-write SQL listener, then the read-only one if there is one. Empty if the node's
    /// role serves no SQL.
    pub sql: Vec<(SqlAddress, TcpListener)>,
    pub http: TcpListener,
    pub nodes: TcpListener,
}

impl Listeners {
    pub async fn bind(options: &StartOptions, role: Role) -> Result<Listeners, Exit> {
        if options.insecure {
            let all = [&options.sql_addr, &options.http_addr, &options.node_addr].into_iter();
            for address in all.chain(&options.reader_addr).map(|address| **address) {
                if !address.ip().is_loopback() {
                    return Err(Exit::new(
                        Code::Usage,
                        format!("--insecure listens on loopback addresses only, not on {address}"),
                    ));
                }
            }
        }
        let socket = |given: &ListenAddress| match options.insecure {
            true => **given,
            false => given.for_other_hosts(),
        };
        let endpoints = [
            (Some(&options.sql_addr), "--sql-addr", false),
            (options.reader_addr.as_ref(), "--reader-addr", true),
        ];
        let mut sql = Vec::new();
        for (address, flag, reads_only) in endpoints {
            if let Some(address) = address.filter(|_| role.serves_sql()) {
                let listener = bind(socket(address), flag).await?;
                sql.push((
                    SqlAddress { address: address_of(&listener)?, flag, reads_only },
                    listener,
                ));
            }
        }
        // Bind exactly the given HTTP address and never widen it to all interfaces, because the
        // status routes have no authentication.
        let http = bind(options.http_addr.exactly("--http-addr"), "--http-addr").await?;
        let nodes = bind(socket(&options.node_addr), "--node-addr").await?;
        let listeners = Listeners { sql, http, nodes };
        listeners.warn_of_unreachable_addresses(options)?;
        Ok(listeners)
    }

    /// Warns about addresses that other hosts cannot reach. They are not errors, because a proxy
    /// may forward to the address, or all clients may be local.
    fn warn_of_unreachable_addresses(&self, options: &StartOptions) -> Result<(), Exit> {
        let nodes = address_of(&self.nodes)?;
        if nodes.ip().is_loopback() {
            return Ok(());
        }
        let is_named = options.advertise_host.is_some() || options.node_addr.name().is_some();
        if nodes.ip().is_unspecified() && !is_named {
            tracing::warn!(
                "nodes on other hosts cannot reach the advertised address {nodes}; set --advertise-host"
            );
        }
        let sql = self.sql.iter().map(|(sql, _)| (sql.address, sql.flag));
        for (address, flag) in sql.chain([(address_of(&self.http)?, "--http-addr")]) {
            if address.ip().is_loopback() {
                tracing::warn!(
                    "{flag} is {address}, which drivers and endpoints on other hosts cannot reach"
                );
            }
        }
        Ok(())
    }

    /// The advertised read-only SQL address.
    pub fn advertised_reader(&self, options: &StartOptions) -> Result<Option<String>, Exit> {
        let reader = options.reader_addr.as_ref().zip(self.sql.get(1));
        reader.map(|(given, (_, listener))| advertised(options, given, listener)).transpose()
    }

    /// The addresses, role and locality that this node registers with the cluster.
    pub fn describe(
        &self,
        options: &StartOptions,
        role: Role,
        share: StorageShard,
    ) -> Result<JoinRequest, Exit> {
        let sql_addr =
            self.sql.first().map(|(_, listener)| advertised(options, &options.sql_addr, listener));
        Ok(JoinRequest {
            format: FORMAT,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            secure: !options.insecure,
            node: None,
            node_addr: advertised(options, &options.node_addr, &self.nodes)?,
            sql_addr: sql_addr.transpose()?.unwrap_or_default(),
            http_addr: advertised(options, &options.http_addr, &self.http)?,
            locality: options.locality.clone().unwrap_or_default(),
            role,
            tags: options.tags.clone(),
            share,
            supported: protocol::ClusterVersion::LATEST,
        })
    }
}

pub fn address_of(listener: &TcpListener) -> Result<SocketAddr, Exit> {
    listener.local_addr().map_err(|error| Exit::failure(error.to_string()))
}

/// The address that other nodes and clients should use: the listen address, or its port on
/// `--advertise-host`.
fn advertised(
    options: &StartOptions,
    given: &ListenAddress,
    listener: &TcpListener,
) -> Result<String, Exit> {
    let address = address_of(listener)?;
    Ok(match options.advertise_host.as_deref().or(given.name()) {
        Some(host) => with_port(host, address.port()),
        None => address.to_string(),
    })
}
