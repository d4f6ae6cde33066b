//! Connects to a host name that has several addresses, or that does not resolve at present.
//!
//! 1. The address that last worked is tried first, and the others in the resolver's order.
//! 2. An attempt begins [`STAGGER`] after the one before, or as soon as one fails. The first to succeed
//!    ends the others.
//! 3. If the resolver fails or is slow, the address that last worked is tried without it. An answer
//!    that lacks that address rules it out.
//!
//! An old address may belong to another node by now. So one is remembered only for a peer with a known
//! id, and only after a handshake, which checks the cluster, the id and the certificate every time.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::time::sleep;

/// The delay that RFC 8305 recommends.
const STAGGER: Duration = Duration::from_millis(250);

/// For each peer that advertises a host name: its `HOST:PORT`, and the address at which it last answered.
pub type Resolved = BTreeMap<u64, (String, SocketAddr)>;

/// The addresses that last worked. The owner of a transport can store them for its next start.
#[derive(Clone, Default)]
pub struct LastAddresses(watch::Sender<Resolved>);

impl LastAddresses {
    pub fn new(stored: Resolved) -> LastAddresses {
        LastAddresses(watch::Sender::new(stored))
    }

    pub fn subscribe(&self) -> watch::Receiver<Resolved> {
        self.0.subscribe()
    }

    pub(crate) fn get(&self, node: u64, name: &str) -> Option<SocketAddr> {
        self.0.borrow().get(&node).filter(|(known, _)| known == name).map(|(_, address)| *address)
    }

    pub(crate) fn set(&self, node: u64, name: &str, address: SocketAddr) {
        let new = name.parse::<SocketAddr>().is_err().then(|| (name.to_owned(), address));
        self.0.send_if_modified(|all| match new {
            Some(new) => all.insert(node, new.clone()) != Some(new),
            None => all.remove(&node).is_some(),
        });
    }

    pub(crate) fn forget(&self, node: u64) {
        self.0.send_if_modified(|all| all.remove(&node).is_some());
    }
}

/// Why no address of a name has worked.
#[derive(Debug)]
pub(crate) enum Unreached<E> {
    Lookup(io::Error),
    /// The error of each address. There is at least one.
    Attempts(Vec<E>),
}

impl<E> Unreached<E> {
    /// The first error that `is_telling`, or else the first of all.
    pub fn into_error(
        self,
        of_lookup: impl FnOnce(io::Error) -> E,
        is_telling: impl Fn(&E) -> bool,
    ) -> E {
        match self {
            Unreached::Lookup(error) => of_lookup(error),
            Unreached::Attempts(mut errors) => {
                errors.swap_remove(errors.iter().position(is_telling).unwrap_or(0))
            }
        }
    }
}

pub(crate) async fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(lookup_host(name).await?.collect())
}

/// Runs `attempt` on the addresses from `lookup`, and on `last`, until one succeeds. The caller
/// limits the time.
pub(crate) async fn race<T, E, F: Future<Output = Result<T, E>>>(
    lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
    last: Option<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<(SocketAddr, T), Unreached<E>> {
    let start = |address| {
        let running = attempt(address);
        async move { (address, running.await) }
    };
    let (mut lookup, mut is_resolving, mut lookup_error) = (pin!(lookup), true, None);
    let (mut waiting, mut running) = (VecDeque::from_iter(last), FuturesUnordered::new());
    let mut errors = Vec::new();
    while is_resolving || !waiting.is_empty() || !running.is_empty() {
        tokio::select! {
            biased;
            found = &mut lookup, if is_resolving => {
                is_resolving = false;
                match found {
                    Ok(mut found) if !found.is_empty() => {
                        if last.is_some_and(|last| !found.contains(&last)) {
                            running.clear();
                            errors.clear();
                        } else if waiting.is_empty() {
                            found.retain(|address| Some(*address) != last);
                        }
                        found.sort_by_key(|address| Some(*address) != last);
                        waiting = found.into();
                    }
                    Ok(_) => lookup_error = Some(io::Error::other("the name has no address")),
                    Err(error) => lookup_error = Some(error),
                }
            }
            Some((address, result)) = running.next() => match result {
                Ok(reached) => return Ok((address, reached)),
                Err(error) => errors.push(error),
            },
            () = sleep(STAGGER), if !waiting.is_empty() => {}
        }
        running.extend(waiting.pop_front().map(&start));
    }
    Err(lookup_error.map_or(Unreached::Attempts(errors), Unreached::Lookup))
}

/// Opens a TCP connection to `name`. If that fails, a refusal is the error that counts, because the
/// other addresses may be of a family that this machine cannot use.
pub(crate) async fn connect(name: &str, last: Option<SocketAddr>) -> io::Result<TcpStream> {
    let is_refusal = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    match race(resolve(name), last, TcpStream::connect).await {
        Ok((_, stream)) => Ok(stream),
        Err(unreached) => Err(unreached.into_error(|error| error, is_refusal)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    /// The port of an address says how it answers.
    const SILENT: u16 = 1;
    const REFUSES: u16 = 2;
    const WORKS: u16 = 3;
    const WORKS_TOO: u16 = 4;
    const WORKS_SLOWLY: u16 = 5;
    const HOUR: u64 = 3_600_000;

    /// The resolver answers with `ports` after `lookup_ms`, or fails if there are none. Returns the
    /// port that wins, or the error, and the simulated milliseconds.
    async fn outcome(lookup_ms: u64, ports: &[u16], last: Option<u16>) -> (String, u128) {
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let lookup = async {
            sleep(Duration::from_millis(lookup_ms)).await;
            match ports {
                [] => Err(io::Error::other("no DNS")),
                _ => Ok(ports.iter().copied().map(address).collect()),
            }
        };
        let attempt = |address: SocketAddr| async move {
            match address.port() {
                SILENT => std::future::pending().await,
                REFUSES => return Err("refused".to_owned()),
                WORKS_SLOWLY => sleep(Duration::from_secs(2)).await,
                _ => {}
            }
            Ok(())
        };
        let (begun, racing) = (Instant::now(), race(lookup, last.map(address), attempt));
        let result = match timeout(Duration::from_secs(5), racing).await {
            Ok(Ok((address, ()))) => address.port().to_string(),
            Ok(Err(unreached)) => unreached.into_error(|error| error.to_string(), |_| false),
            Err(_) => "timeout".to_owned(),
        };
        (result, begun.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn no_address_of_a_name_hides_another() {
        for (ports, last, result, millis) in [
            (&[WORKS, WORKS_TOO][..], None, "3", 0),
            (&[SILENT, SILENT, WORKS], None, "3", 500),
            (&[REFUSES, WORKS], None, "3", 0),
            (&[WORKS_SLOWLY, SILENT, REFUSES], None, "5", 2_000),
            (&[SILENT, WORKS, WORKS_TOO], Some(WORKS_TOO), "4", 0),
            (&[WORKS, SILENT], Some(SILENT), "3", 250),
            (&[REFUSES, REFUSES], None, "refused", 0),
            (&[REFUSES, SILENT], None, "timeout", 5_000),
        ] {
            assert_eq!(outcome(0, ports, last).await, (result.to_owned(), millis), "{ports:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn last_address_is_used_only_while_the_resolver_names_no_others() {
        for (lookup_ms, ports, last, result, millis) in [
            (0, &[][..], Some(WORKS), "3", 0),
            (HOUR, &[], Some(WORKS), "3", 250),
            (0, &[], Some(REFUSES), "no DNS", 0),
            (0, &[], None, "no DNS", 0),
            (0, &[REFUSES], Some(WORKS), "refused", 0),
            (1_000, &[REFUSES], Some(WORKS_SLOWLY), "refused", 1_000),
            (1_000, &[WORKS], Some(REFUSES), "3", 1_000),
            (1_000, &[SILENT, WORKS], Some(SILENT), "3", 1_000),
            (1_000, &[REFUSES], Some(REFUSES), "refused", 1_000),
        ] {
            let found = outcome(lookup_ms, ports, last).await;
            assert_eq!(found, (result.to_owned(), millis), "{ports:?} {last:?}");
        }
    }

    #[test]
    fn address_is_remembered_for_one_node_and_one_name() {
        let (last, address) = (LastAddresses::default(), SocketAddr::from(([127, 0, 0, 1], 9)));
        last.set(2, "db2:9", address);
        let known = [(2, "db2:9"), (2, "other:9"), (3, "db2:9")];
        assert_eq!(known.map(|(node, name)| last.get(node, name)), [Some(address), None, None]);
        let changes = last.subscribe();
        last.set(2, "db2:9", address);
        assert!(!changes.has_changed().unwrap());
        last.set(2, "127.0.0.1:9", address);
        assert!(changes.borrow().is_empty());
    }
}
