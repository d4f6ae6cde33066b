//! The two ranges of record keys in which the leaves of `Latest` may be stored.
//!
//! The root record may have a boundary, by name, between the leaves of one area and those of the
//! other. The boundary never moves, so each leaf stays in its area.

use bytes::Bytes;

use super::node::Place;
use crate::engine::Space;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Area {
    #[default]
    First,
    Second,
}

/// Tells in which area each leaf of `Latest` is stored. All other nodes are in the first area.
#[derive(Clone, Debug, Default)]
pub(super) struct Areas {
    pub target: Area,
    /// The leaves from this name on are in the other area.
    pub boundary: Option<Bytes>,
}

impl Areas {
    pub fn of(&self, place: Place<'_>) -> Area {
        let is_moved = self.boundary.as_ref().is_none_or(|boundary| place.name < &boundary[..]);
        let is_leaf_of_rows = place.space == Space::Latest && place.height == 0;
        match is_leaf_of_rows && is_moved == (self.target == Area::Second) {
            true => Area::Second,
            false => Area::First,
        }
    }
}
