//! The address at which a peer last answered, while its name does not resolve.

use super::*;
use crate::addresses::{LastAddresses, Resolved};

/// It has no port, so its lookup fails without asking a resolver.
const NAME: &str = "unresolvable";

#[tokio::test]
async fn last_address_reaches_its_node_and_no_other() {
    let (authority, foreign) = (authority(), authority());
    let stores = [authority.store(1), authority.store(2), authority.store(3), foreign.store(2)];
    let tls = |index: usize| Security::Tls(stores[index].0.clone());
    let plain = |node| config(node, Security::Insecure);
    for (own, there, is_reached) in [
        (plain(1), plain(2), true),
        (plain(1), plain(3), false),
        (plain(1), TransportConfig::new([6; 16], 2, Security::Insecure), false),
        (config(1, tls(0)), config(2, tls(1)), true),
        (config(1, tls(0)), config(2, tls(2)), false),
        (config(1, tls(0)), config(2, tls(3)), false),
    ] {
        let (other, _) = start(there).await;
        let stored = Resolved::from([(2, (NAME.to_owned(), other.address()))]);
        let last_addresses = LastAddresses::new(stored);
        let known = last_addresses.subscribe();
        let (own, _) = start(TransportConfig { last_addresses, ..own }).await;
        own.set_address(2, NAME);
        let answer = ask(&own, to(2, Class::Control), b"hello").await;
        assert_eq!(answer.is_ok(), is_reached, "{answer:?}");
        own.mark_decommissioned(2);
        assert!(known.borrow().is_empty());
        own.close();
        other.close();
    }
}
