//! The DNS server.

use std::collections::BTreeSet;
use std::time::Duration;

use endpoint::Endpoint;
use hickory_server::proto::op::{Edns, Message, Query, ResponseCode};
use hickory_server::proto::rr::{Name, RecordType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use crate::mock::{config, primary_and_standbys, with_timeout};

fn question(name: &str, kind: RecordType) -> Vec<u8> {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    message.to_vec().expect("a message")
}

async fn ask(endpoint: &Endpoint, name: &str, kind: RecordType) -> Message {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let server = endpoint.dns_addr().expect("it serves DNS");
    socket.send_to(&question(name, kind), server).await.expect("sent");
    let mut buffer = [0; 512];
    let length = with_timeout(socket.recv(&mut buffer)).await.expect("an answer");
    Message::from_vec(&buffer[..length]).expect("a message")
}

fn addresses(message: &Message) -> Vec<String> {
    assert!(message.answers.iter().all(|record| record.ttl == 5));
    message.answers.iter().map(|record| record.data.to_string()).collect()
}

async fn wait_for_writer(endpoint: &Endpoint, expected: &[&str]) -> Message {
    with_timeout(async {
        loop {
            let answer = ask(endpoint, "writer.quorate.internal.", RecordType::A).await;
            if addresses(&answer) == expected {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
}

#[tokio::test]
async fn dns_writer_name_follows_switchover_over_udp_and_tcp() {
    let nodes = primary_and_standbys(1).await;
    let endpoint = Endpoint::start(config(&nodes)).await.unwrap();
    assert!(wait_for_writer(&endpoint, &["127.0.1.1"]).await.metadata.authoritative);
    nodes[0].set_role("switching", 1);
    let answer = wait_for_writer(&endpoint, &[]).await;
    assert_eq!(answer.metadata.response_code, ResponseCode::ServFail);
    nodes[1].set_role("primary", 2);
    wait_for_writer(&endpoint, &["127.0.1.2"]).await;

    let mut stream = TcpStream::connect(endpoint.dns_addr().unwrap()).await.unwrap();
    let question = question("WRITER.Quorate.internal.", RecordType::A);
    stream.write_u16(u16::try_from(question.len()).unwrap()).await.unwrap();
    stream.write_all(&question).await.unwrap();
    let mut answer = vec![0; with_timeout(stream.read_u16()).await.unwrap().into()];
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(addresses(&Message::from_vec(&answer).unwrap()), ["127.0.1.2"]);
}

#[tokio::test]
async fn dns_rotates_through_all_readers() {
    let nodes = primary_and_standbys(16).await;
    let endpoint = Endpoint::start(config(&nodes)).await.unwrap();
    wait_for_writer(&endpoint, &["127.0.1.1"]).await;
    let mut firsts = BTreeSet::new();
    for _ in 0..200 {
        let answer = addresses(&ask(&endpoint, "reader.quorate.internal.", RecordType::A).await);
        assert_eq!(answer.len(), 15);
        firsts.insert(answer[0].clone());
    }
    assert_eq!(firsts.len(), 16);
}

#[tokio::test]
async fn dns_response_code_depends_on_the_queried_name_and_type() {
    let nodes = primary_and_standbys(1).await;
    let endpoint = Endpoint::start(config(&nodes)).await.unwrap();
    wait_for_writer(&endpoint, &["127.0.1.1"]).await;
    for (name, kind, code, answers, authorities) in [
        ("even.tag.quorate.internal.", RecordType::A, ResponseCode::NoError, 1, 0),
        ("tag.quorate.internal.", RecordType::A, ResponseCode::NoError, 0, 1),
        ("writer.quorate.internal.", RecordType::AAAA, ResponseCode::NoError, 0, 1),
        ("quorate.internal.", RecordType::SOA, ResponseCode::NoError, 1, 0),
        ("quorate.internal.", RecordType::NS, ResponseCode::NoError, 1, 0),
        ("other.quorate.internal.", RecordType::A, ResponseCode::NXDomain, 0, 1),
        ("writer.elsewhere.test.", RecordType::A, ResponseCode::Refused, 0, 0),
    ] {
        let answer = ask(&endpoint, name, kind).await;
        let found = (answer.metadata.response_code, answer.answers.len(), answer.authorities.len());
        assert_eq!(found, (code, answers, authorities), "{name} {kind}");
    }
}

#[tokio::test]
async fn dns_wildcard_listener_replies_from_queried_address() {
    let nodes = primary_and_standbys(1).await;
    let mut config = config(&nodes);
    config.dns_addr = Some(([0, 0, 0, 0], 0).into());
    let endpoint = Endpoint::start(config).await.unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut message = Message::from_vec(&question("ns.quorate.internal.", RecordType::A)).unwrap();
    message.edns = Some(Edns::new());
    for host in ["127.0.0.1", "127.0.0.7"] {
        let port = endpoint.dns_addr().unwrap().port();
        socket.send_to(b"not DNS", (host, port)).await.unwrap();
        socket.send_to(&message.to_vec().unwrap(), (host, port)).await.unwrap();
        let mut buffer = [0; 512];
        let (length, source) = with_timeout(socket.recv_from(&mut buffer)).await.unwrap();
        let answer = Message::from_vec(&buffer[..length]).unwrap();
        assert_eq!(source.ip().to_string(), host);
        assert_eq!(addresses(&answer), [host]);
        assert!(answer.edns.is_some());
    }
}
