//! An authoritative DNS server for `writer.ZONE`, `reader.ZONE` and `TAG.tag.ZONE`.
//!
//! If no node is available for a name, the server answers SERVFAIL, because resolvers would cache
//! an empty answer. The zone's name server, `ns.ZONE`, resolves to the local address at which this
//! endpoint receives queries.

mod udp;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, StreamExt};
use hickory_server::Server;
use hickory_server::net::BufDnsStreamHandle;
use hickory_server::net::runtime::Time;
use hickory_server::net::xfer::Protocol;
use hickory_server::proto::op::{
    Edns, Header, HeaderCounts, MessageType, Metadata, OpCode, ResponseCode,
};
use hickory_server::proto::rr::rdata::{A, AAAA, NS, SOA};
use hickory_server::proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_server::server::{
    Request, RequestHandler, ResponseHandle, ResponseHandler, ResponseInfo,
};
use hickory_server::zone_handler::MessageResponseBuilder;
use tokio::net::{TcpListener, lookup_host};
use tokio::sync::watch;
use tokio::time::timeout;

pub(crate) use self::udp::ReplySocket;
use crate::error::Error;
use crate::routes::{Routes, Service};

const TTL_SECONDS: u32 = 5;
/// The maximum number of addresses in one answer, chosen so that the answer fits a 512-byte
/// datagram. If a name has more addresses, successive answers rotate through them.
const MAXIMUM_RECORDS: usize = 15;
const NAME_SERVER: &str = "ns";
/// The maximum size of a DNS message over UDP. This is the usual EDNS limit, which avoids IP
/// fragmentation.
const DATAGRAM_BYTES: u16 = 1232;
/// The pause after a receive error, such as lack of memory.
const RECEIVE_PAUSE: Duration = Duration::from_millis(50);
const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const TCP_QUEUED_RESPONSES: usize = 32;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn parse_zone(text: &str) -> Result<Name, Error> {
    let parsed = Name::from_ascii(text).ok().filter(|name| name.num_labels() > 0);
    let mut zone = parsed.ok_or_else(|| Error::InvalidZone(text.to_owned()))?;
    zone.set_fqdn(true);
    Ok(zone)
}

/// Maps each DNS name to its IP addresses. The names are relative to the zone and in lower case.
type Table = BTreeMap<String, Vec<IpAddr>>;

/// Answers DNS queries over UDP and TCP until the future is dropped.
pub(crate) async fn serve(
    zone: Name,
    (datagrams, listener): (ReplySocket, TcpListener),
    routes: watch::Receiver<Arc<Routes>>,
) {
    let names = ["writer", "reader"].map(|name| (name.to_owned(), Vec::new()));
    let (publisher, table) = watch::channel(Table::from(names));
    let bound = listener.local_addr().ok().map(|bound| bound.ip());
    let own_address = watch::Sender::new(bound.filter(|address| !address.is_unspecified()));
    let zone = Zone { zone, table, rotation: Arc::default(), own_address };
    let mut server = Server::new(zone.clone());
    server.register_listener(listener, TCP_IDLE_TIMEOUT, TCP_QUEUED_RESPONSES);
    tokio::select! {
        () = serve_datagrams(&zone, datagrams) => {}
        () = follow_routes(routes, publisher) => {}
    }
}

async fn serve_datagrams(zone: &Zone, socket: ReplySocket) {
    // A placeholder address. It is never used, because `ReplySocket` sets the reply's addresses
    // itself.
    let unused = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let mut buffer = [0; DATAGRAM_BYTES as usize];
    loop {
        let (length, origin) = match socket.receive(&mut buffer).await {
            Ok(received) => received,
            Err(error) => {
                tracing::warn!(%error, "could not receive a DNS query");
                tokio::time::sleep(RECEIVE_PAUSE).await;
                continue;
            }
        };
        let request = Request::from_bytes(buffer[..length].to_vec(), unused, Protocol::Udp);
        // Ignore any message that is not a query. Otherwise two DNS servers could reply to each
        // other forever.
        let Some(request) =
            request.ok().filter(|one| one.metadata.message_type == MessageType::Query)
        else {
            continue;
        };
        zone.own_address.send_replace(origin.local());
        let (handle, mut replies) = BufDnsStreamHandle::new(unused);
        zone.respond(&request, ResponseHandle::new(unused, handle, Protocol::Udp)).await;
        let Some(reply) = replies.next().now_or_never().flatten() else { continue };
        if let Err(error) = socket.reply(reply.bytes(), origin).await {
            tracing::debug!(%error, "could not send a DNS response");
        }
    }
}

async fn follow_routes(mut routes: watch::Receiver<Arc<Routes>>, publisher: watch::Sender<Table>) {
    let mut hosts = BTreeMap::new();
    loop {
        let current = routes.borrow_and_update().clone();
        if !current.backends.is_empty() {
            hosts = resolve(&current, hosts).await;
            publisher.send_replace(table_of(&current, &hosts));
        }
        let refresh = Duration::from_secs(TTL_SECONDS.into());
        if let Ok(Err(_stopped)) = timeout(refresh, routes.changed()).await {
            return;
        }
    }
}

/// Resolves the host names that nodes advertise to IP addresses. If a lookup fails, that name keeps
/// its `previous` addresses.
async fn resolve(
    routes: &Routes,
    previous: BTreeMap<String, Vec<IpAddr>>,
) -> BTreeMap<String, Vec<IpAddr>> {
    let backends = routes.backends.values().flatten();
    let addresses: BTreeSet<String> = backends.map(|backend| backend.address.clone()).collect();
    let previous = &previous;
    let lookups = addresses.into_iter().map(|address| async move {
        let found = match timeout(LOOKUP_TIMEOUT, lookup_host(address.clone())).await {
            Ok(Ok(found)) => found.map(|one| one.ip()).collect(),
            Ok(Err(_)) | Err(_) => previous.get(&address).cloned().unwrap_or_default(),
        };
        (address, found)
    });
    join_all(lookups).await.into_iter().collect()
}

fn table_of(routes: &Routes, hosts: &BTreeMap<String, Vec<IpAddr>>) -> Table {
    let mut table = Table::new();
    for (service, backends) in &routes.backends {
        let name = match service {
            Service::Writer => "writer".to_owned(),
            Service::Reader => "reader".to_owned(),
            Service::Tag(tag) => format!("{}.tag", tag.to_ascii_lowercase()),
        };
        let addresses = table.entry(name).or_default();
        addresses.extend(backends.iter().filter_map(|one| hosts.get(&one.address)).flatten());
        addresses.sort_unstable();
        addresses.dedup();
    }
    table
}

#[derive(Clone)]
struct Zone {
    zone: Name,
    table: watch::Receiver<Table>,
    rotation: Arc<AtomicUsize>,
    /// The local address at which the last datagram arrived. Before the first one, it is the listen
    /// address.
    own_address: watch::Sender<Option<IpAddr>>,
}

impl Zone {
    fn answer(&self, request: &Request) -> Result<Vec<Record>, ResponseCode> {
        if request.metadata.op_code != OpCode::Query {
            return Err(ResponseCode::NotImp);
        }
        if request.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
            return Err(ResponseCode::BADVERS);
        }
        let query = request.request_info().map_err(|_| ResponseCode::FormErr)?.query;
        let name = query.original().name();
        if query.query_class() != DNSClass::IN || !self.zone.zone_of(name) {
            return Err(ResponseCode::Refused);
        }
        let labels = name.iter().take(name.iter().len() - self.zone.iter().len());
        let labels: Vec<_> = labels.map(String::from_utf8_lossy).collect();
        let relative = labels.join(".").to_ascii_lowercase();
        let table = self.table.borrow();
        let is_above = |other: &String| other.ends_with(&format!(".{relative}"));
        match table.get(&relative) {
            Some(addresses) if addresses.is_empty() => Err(ResponseCode::ServFail),
            Some(addresses) => Ok(self.records(name, query.query_type(), addresses)),
            None if relative.is_empty() && query.query_type() == RecordType::SOA => {
                Ok(vec![self.soa()])
            }
            None if relative.is_empty() && query.query_type() == RecordType::NS => {
                let server = RData::NS(NS(self.name_server()));
                Ok(vec![Record::from_rdata(self.zone.clone(), TTL_SECONDS, server)])
            }
            None if relative == NAME_SERVER => {
                let address = (*self.own_address.borrow()).ok_or(ResponseCode::ServFail)?;
                Ok(self.records(name, query.query_type(), &[address]))
            }
            // Answer with no records if the name exists only as a parent of other names. NXDOMAIN
            // would also deny the names below it (RFC 8020).
            None if relative.is_empty() || table.keys().any(is_above) => Ok(Vec::new()),
            None => Err(ResponseCode::NXDomain),
        }
    }

    fn records(&self, name: &Name, wanted: RecordType, addresses: &[IpAddr]) -> Vec<Record> {
        let record = |address: &IpAddr| {
            let data = match *address {
                IpAddr::V4(address) => RData::A(A(address)),
                IpAddr::V6(address) => RData::AAAA(AAAA(address)),
            };
            Record::from_rdata(name.clone(), TTL_SECONDS, data)
        };
        let is_wanted =
            |record: &Record| wanted == RecordType::ANY || record.record_type() == wanted;
        let mut records: Vec<Record> = addresses.iter().map(record).filter(is_wanted).collect();
        if !records.is_empty() {
            // Rotate the records by a hash of the query counter, not by the counter itself. All
            // names share the counter, so a client that queries several names in turn could
            // otherwise always get the same first record.
            let step = self.rotation.fetch_add(1, Ordering::Relaxed) as u64;
            let first = (step.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as usize % records.len();
            records.rotate_left(first);
        }
        records.truncate(MAXIMUM_RECORDS);
        records
    }

    /// The name server's name: `ns.ZONE`, or the zone itself if that would be too long.
    fn name_server(&self) -> Name {
        self.zone.prepend_label(NAME_SERVER).unwrap_or_else(|_| self.zone.clone())
    }

    /// The zone's SOA record. Its last field (MINIMUM) limits how long resolvers cache a negative
    /// answer.
    fn soa(&self) -> Record {
        let soa = SOA::new(self.name_server(), self.zone.clone(), 1, 60, 60, 60, TTL_SECONDS);
        Record::from_rdata(self.zone.clone(), TTL_SECONDS, RData::SOA(soa))
    }

    async fn respond(&self, request: &Request, mut handler: impl ResponseHandler) -> ResponseInfo {
        let mut metadata = Metadata::response_from_request(&request.metadata);
        let answers = self.answer(request).unwrap_or_else(|code| {
            metadata.response_code = code;
            Vec::new()
        });
        metadata.authoritative =
            matches!(metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
        let soa: Vec<Record> = (metadata.authoritative && answers.is_empty())
            .then(|| self.soa())
            .into_iter()
            .collect();
        let edns = request.edns.as_ref().map(|asked| {
            let mut edns = Edns::new();
            edns.set_max_payload(asked.max_payload().min(DATAGRAM_BYTES));
            edns
        });
        let mut builder = MessageResponseBuilder::from_message_request(request);
        if let Some(edns) = &edns {
            builder.edns(edns);
        }
        let response = builder.build(metadata, &answers, [], &soa, []);
        handler.send_response(response).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "could not send a DNS response");
            Header { metadata, counts: HeaderCounts::default() }.into()
        })
    }
}

impl RequestHandler for Zone {
    // Written out by hand to match the signature that `async_trait` generates for this method.
    fn handle_request<'zone, 'request, 'future, R, T>(
        &'zone self,
        request: &'request Request,
        handler: R,
    ) -> BoxFuture<'future, ResponseInfo>
    where
        R: ResponseHandler + 'future,
        T: Time + 'future,
        'zone: 'future,
        'request: 'future,
    {
        Box::pin(self.respond(request, handler))
    }
}
