//! Wire compatibility of recovery orders.

#[path = "../../../../tests/golden/messages.rs"]
pub(super) mod released;

use self::released::{assert_unchanged, json};
use super::abandon::{Inquiry, Position};
use super::{Order, OrderResponse};

#[test]
fn recovery_messages_match_golden_json() {
    assert_unchanged(
        "recovery",
        &[
            ("order", json::<Order>),
            ("response", json::<OrderResponse>),
            ("inquiry", json::<Inquiry>),
            ("position", json::<Position>),
        ],
    );
}
