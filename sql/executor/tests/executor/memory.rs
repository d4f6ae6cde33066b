//! Reservations in a memory account.

use executor::memory::{MemoryAccount, Reservation};

#[test]
fn memory_reservation_releases_bytes_on_drop() {
    let account = MemoryAccount::new(100_000);
    let mut first = Reservation::new(&account);
    first.grow(60_000);
    let mut second = Reservation::new(&account);
    second.grow(60_000);
    assert!(first.should_spill() && second.should_spill());
    drop(first);
    assert!(!second.should_spill());
    assert_eq!(account.used(), 60_000);
    assert!(second.require(60_000).is_err_and(|error| error.sqlstate() == "53200"));
}
