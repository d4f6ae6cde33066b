//! Tests of relayed connections. They use three nodes with TLS, and a proxy that can cut the link
//! from the first node to the second.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    DropRequests,
    DropAnswers,
    Reset,
}

async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut fault: watch::Receiver<Fault>,
    stalls_on: Fault,
) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        let passes =
            fault.wait_for(|now| *now != stalls_on).await.is_ok_and(|now| *now != Fault::Reset);
        if !passes || to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

async fn proxy(to: &Network, fault: watch::Receiver<Fault>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (address, to) = (listener.local_addr().expect("bound"), to.address());
    tokio::spawn(async move {
        while let (Ok((mut near, _)), Ok(mut far)) =
            (listener.accept().await, TcpStream::connect(to).await)
        {
            let fault = fault.clone();
            tokio::spawn(async move {
                let (near, far) = (near.split(), far.split());
                tokio::select! {
                    () = forward(near.0, far.1, fault.clone(), Fault::DropRequests) => {}
                    () = forward(far.0, near.1, fault, Fault::DropAnswers) => {}
                }
            });
        }
    });
    address.to_string()
}

async fn three_nodes() -> (Vec<(Network, Arc<Echo>)>, watch::Sender<Fault>) {
    let authority = authority();
    let mut nodes = Vec::new();
    for node in 1..=3 {
        let config = TransportConfig {
            // Make the keep-alive period longer than the test, so that only the pings sent every
            // `probe_interval` can detect the broken link.
            keep_alive: LIMIT * 2,
            probe_interval: Duration::from_millis(150),
            ..config(node, Security::Tls(authority.store(node).0))
        };
        let (network, echo) = start(config).await;
        network.set_relaying(true);
        nodes.push((network, echo));
    }
    set_addresses(&[(1, &nodes[0].0), (2, &nodes[1].0), (3, &nodes[2].0)]);
    let fault = watch::Sender::new(Fault::None);
    nodes[0].0.set_address(2, proxy(&nodes[1].0, fault.subscribe()).await);
    (nodes, fault)
}

#[tokio::test]
async fn traffic_is_relayed_through_a_third_node_until_the_direct_link_heals() {
    for cut in [Fault::DropRequests, Fault::DropAnswers, Fault::Reset] {
        let (nodes, fault) = three_nodes().await;
        let one = &nodes[0].0;
        for class in Class::ALL {
            ask(one, to(2, class), b"x").await.expect("answered");
        }
        let all_through = |relay| Class::ALL.iter().all(|class| one.relay_to(2, *class) == relay);
        until("direct connections", || all_through(None)).await;
        let in_flight = one.request(to(2, Class::Control), Bytes::from_static(b"hang"), LIMIT * 2);
        fault.send_replace(cut);
        until("relayed connections", || all_through(Some(3))).await;
        let ended = tokio::time::timeout(LIMIT, in_flight).await;
        assert!(matches!(ended, Ok(Err(CallError::Unknown { .. }))), "{cut:?}: {ended:?}");
        conforms(one, &nodes[1].1, 2).await;
        fault.send_replace(Fault::None);
        let healed = async {
            while !all_through(None) {
                ask(one, to(2, Class::Control), b"x").await.expect("none is lost on the way back");
            }
        };
        tokio::time::timeout(LIMIT, healed).await.expect("direct again");
    }
}

#[tokio::test]
async fn decommissioned_node_is_rejected_through_relay() {
    let (nodes, fault) = three_nodes().await;
    fault.send_replace(Fault::Reset);
    nodes[1].0.mark_decommissioned(1);
    let one = &nodes[0].0;
    assert!(ask(one, to(2, Class::Control), b"x").await.is_err());
    until("it learns why", || *one.decommissioned().borrow()).await;
    assert!(ask(one, to(2, Class::Control), b"x").await.is_err());
}
