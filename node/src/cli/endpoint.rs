//! `quorate endpoint`: its options and its output.

use std::collections::BTreeMap;
use std::io::{ErrorKind, IsTerminal};
use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use endpoint::{Config, Endpoint, Error, Preferences, Routes, Service};
use exit::{Code, Exit, println};
use rustix::process::{Resource, Signal, getrlimit, set_parent_process_death_signal};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use units::parse_duration;

use super::address::{self, ListenAddress};
use super::start_options::region;
use crate::logging;

/// File descriptors kept for listeners, topology polls, DNS over TCP, and clients that are being
/// rejected.
const RESERVED_FILES: usize = 512;

/// Options of `quorate endpoint`.
#[derive(Debug, Args)]
pub struct EndpointOptions {
    /// HTTP addresses of any nodes; the others are discovered.
    #[arg(long, env = "QUORATE_ENDPOINT_SEEDS", value_parser = address::peer(8432), required = true, value_delimiter = ',', value_name = "HOST:PORT,...")]
    seeds: Vec<String>,
    /// Listen address for connections to the primary cluster.
    #[arg(long, env = "QUORATE_ENDPOINT_WRITER_ADDR", value_parser = address::listen(6432), default_value = "127.0.0.1:6432", value_name = "HOST:PORT")]
    writer_addr: ListenAddress,
    /// Listen address for connections to readers and standbys.
    #[arg(long, env = "QUORATE_ENDPOINT_READER_ADDR", value_parser = address::listen(6433), value_name = "HOST:PORT")]
    reader_addr: Option<ListenAddress>,
    /// Listen addresses for connections to the nodes with a tag.
    #[arg(long, env = "QUORATE_ENDPOINT_TAG_ADDR", value_delimiter = ',', value_parser = tag_address, value_name = "TAG=HOST:PORT,...")]
    tag_addr: Vec<(String, ListenAddress)>,
    /// Listen address of the DNS server, for UDP and TCP.
    #[arg(long, env = "QUORATE_ENDPOINT_DNS_ADDR", value_parser = address::listen(53), value_name = "HOST:PORT")]
    dns_addr: Option<ListenAddress>,
    /// DNS zone that contains the served names: writer.ZONE, reader.ZONE and TAG.tag.ZONE.
    #[arg(
        long,
        env = "QUORATE_ENDPOINT_DNS_ZONE",
        default_value = "quorate.internal",
        value_name = "NAME"
    )]
    dns_zone: String,
    /// Prefer nodes of this region.
    #[arg(long, env = "QUORATE_ENDPOINT_REGION", value_parser = region, value_name = "NAME")]
    region: Option<String>,
    /// Skip standbys that are further behind than this [default: no limit].
    #[arg(long, env = "QUORATE_ENDPOINT_MAX_LAG", value_parser = parse_duration, value_name = "TIME")]
    max_lag: Option<Duration>,
    /// How long a new connection waits for a node before it fails (57P03).
    #[arg(long, env = "QUORATE_ENDPOINT_HOLD", default_value = "30s", value_parser = parse_duration, value_name = "TIME")]
    hold: Duration,
    /// Maximum number of open and waiting connections; further ones are refused (53300).
    #[arg(long, env = "QUORATE_ENDPOINT_MAX_CONNECTIONS", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..), value_name = "N")]
    max_connections: u32,
    /// Tell the nodes each client's address by the PROXY protocol. They need --trusted-proxies.
    #[arg(long, env = "QUORATE_ENDPOINT_PROXY_PROTOCOL")]
    proxy_protocol: bool,
    /// Log level: error, warn, info, debug or trace.
    #[arg(long, env = "QUORATE_LOG_LEVEL", default_value = "warn", value_name = "LEVEL")]
    log_level: String,
    /// Print JSON lines even on a terminal.
    #[arg(long)]
    json: bool,
    /// Stop when the parent process exits.
    #[arg(long)]
    end_with_parent: bool,
}

fn tag_address(text: &str) -> Result<(String, ListenAddress), String> {
    let (tag, address) = text.split_once('=').ok_or("expected TAG=HOST:PORT")?;
    Ok((region(tag)?, address::listen(6434)(address).map_err(|error| error.to_string())?))
}

impl EndpointOptions {
    fn config(&self) -> Result<Config, Exit> {
        // Listen only on the given addresses, never on all interfaces, because the nodes may run
        // with `--insecure` or trust connections from the endpoint's address.
        let mut listeners = vec![(Service::Writer, self.writer_addr.exactly("--writer-addr"))];
        listeners.extend(
            self.reader_addr.iter().map(|one| (Service::Reader, one.exactly("--reader-addr"))),
        );
        for (tag, address) in &self.tag_addr {
            let service = Service::Tag(tag.clone());
            if listeners.iter().any(|(other, _)| *other == service) {
                return Err(Exit::new(Code::Usage, format!("--tag-addr names \"{tag}\" twice")));
            }
            listeners.push((service, address.exactly("--tag-addr")));
        }
        Ok(Config {
            seeds: self.seeds.iter().filter(|seed| !seed.is_empty()).cloned().collect(),
            listeners,
            dns_addr: self.dns_addr.as_deref().copied(),
            dns_zone: self.dns_zone.clone(),
            preferences: Preferences { region: self.region.clone(), max_lag: self.max_lag },
            hold: self.hold,
            max_connections: connection_limit(self.max_connections as usize),
            names_clients: self.proxy_protocol,
        })
    }
}

/// Reduces the `wanted` number of connections to what the open-file limit allows. A proxied
/// connection takes two file descriptors.
fn connection_limit(wanted: usize) -> usize {
    if let Err(error) = query_processor::process::host::raise_file_limit() {
        tracing::warn!(%error, "could not raise the open-file limit");
    }
    let files = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
    let Some(files) = files else { return wanted };
    let possible = (files - RESERVED_FILES.min(files / 2)) / 2;
    if possible < wanted {
        tracing::warn!(
            "the open-file limit of {files} allows {possible} connections, not {wanted}; raise it with ulimit -n or \
             LimitNOFILE"
        );
    }
    possible.min(wanted)
}

/// Runs until SIGTERM or SIGINT.
pub async fn run(options: EndpointOptions) -> Result<(), Exit> {
    logging::start(&options.log_level);
    let failed = |error| Exit::failure(format!("could not install a signal handler: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
    if options.end_with_parent {
        set_parent_process_death_signal(Some(Signal::TERM))
            .map_err(|error| Exit::failure(format!("--end-with-parent: {error}")))?;
    }
    tokio::select! {
        served = serve(&options) => served,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    }
}

async fn serve(options: &EndpointOptions) -> Result<(), Exit> {
    let endpoint = Endpoint::start(options.config()?).await.map_err(exit_of)?;
    let is_json = options.json || !std::io::stdout().is_terminal();
    println!("{}", listening(options, &endpoint, is_json));
    let mut routes = endpoint.routes();
    let mut printed = String::new();
    loop {
        let line = describe(&routes.borrow_and_update(), is_json);
        if line != printed {
            println!("{line}");
            printed = line;
        }
        routes.changed().await.map_err(|_| Exit::failure("the topology poller stopped"))?;
    }
}

fn exit_of(error: Error) -> Exit {
    let code = match &error {
        Error::Listen { source, .. } if source.kind() == ErrorKind::AddrInUse => Code::PortInUse,
        Error::Listen { .. } => Code::Failure,
        Error::NoSeeds
        | Error::InvalidSeed(_)
        | Error::InvalidZone(_)
        | Error::MixedSeeds { .. } => Code::Usage,
    };
    Exit::new(code, error.to_string())
}

fn listening(options: &EndpointOptions, endpoint: &Endpoint, is_json: bool) -> String {
    let (writer, reader) = (endpoint.address(&Service::Writer), endpoint.address(&Service::Reader));
    let tags = options.tag_addr.iter();
    let tags: BTreeMap<&String, _> =
        tags.map(|(tag, _)| (tag, endpoint.address(&Service::Tag(tag.clone())))).collect();
    if is_json {
        let event = json!({
            "event": "listening",
            "writer_addr": writer,
            "reader_addr": reader,
            "tag_addrs": tags,
            "dns_addr": endpoint.dns_addr(),
            "global_id": endpoint.global_id(),
        });
        return event.to_string();
    }
    let mut lines = vec![format!("Endpoint of global database {}\n", endpoint.global_id())];
    let mut add = |label: &str, address: Option<SocketAddr>| {
        lines.extend(address.map(|address| format!("{label:10} {address}")));
    };
    add("writer", writer);
    add("reader", reader);
    for (tag, address) in tags {
        add(&format!("tag {tag}"), address);
    }
    add("dns", endpoint.dns_addr());
    lines.join("\n") + "\n"
}

fn describe(routes: &Routes, is_json: bool) -> String {
    let [writers, readers] = [Service::Writer, Service::Reader].map(|service| {
        routes.backends(&service).iter().map(|one| one.address.as_str()).collect::<Vec<_>>()
    });
    if is_json {
        let event = json!({
            "event": "routes",
            "epoch": routes.epoch,
            "primary": routes.primary,
            "writers": writers,
            "readers": readers,
        });
        return event.to_string();
    }
    let list = |all: &[&str]| if all.is_empty() { "none".to_owned() } else { all.join(", ") };
    format!("epoch {}: writers {}; readers {}", routes.epoch, list(&writers), list(&readers))
}
