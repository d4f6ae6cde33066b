//! Reduces the rows of one page on a holder, and puts what is left into scan order.

use std::collections::BTreeMap;

use bytes::BytesMut;
use functions::EvalContext;
use planner::expression::{Expr, SortKey};
use protocol::paging::Page;
use types::{Datum, Row, SqlType, oid};

use super::groups::Groups;
use super::program::{Kind, Reduction};
use super::summary::Summary;
use crate::keys::{HashKey, KeySet, SortOrder};
use crate::memory::row_bytes;

/// The position of a row in its page, and its key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub number: usize,
    pub key: Vec<u8>,
}

/// A row that has passed the scan's filter. It is copied only if it is kept.
pub(super) struct Input<'a> {
    pub place: &'a dyn Fn() -> Place,
    pub value: &'a dyn Fn() -> Vec<u8>,
}

pub(super) struct Reducer {
    method: Method,
    /// The rows that are certain to be returned.
    rows: Vec<(Place, Vec<u8>)>,
    bytes: usize,
    /// See [`Summary::absorbed`].
    absorbed: Vec<u64>,
    /// A row that is not returned. The counts are returned in its place.
    spare: Option<Place>,
}

enum Method {
    Top(Top),
    Distinct(KeySet),
    Groups(Groups),
}

struct Top {
    order: SortOrder,
    count: usize,
    with_ties: bool,
    /// Candidates with their sort keys. Those with equal keys are in scan order.
    rows: Vec<(Row, Place, Vec<u8>)>,
    bytes: usize,
    cut_at: usize,
    /// The sort keys of the last row that is wanted so far.
    bound: Option<Row>,
}

fn candidate_bytes((keys, place, value): &(Row, Place, Vec<u8>)) -> usize {
    row_bytes(keys) + place.key.len() + value.len()
}

impl Top {
    fn rejects(&self, keys: &[Datum]) -> bool {
        let order = self.bound.as_ref().map(|bound| self.order.compare(keys, bound));
        order.is_some_and(|order| order.is_gt() || order.is_eq() && !self.with_ties)
    }

    /// Removes the candidates that sort too late, and returns their places.
    fn cut(&mut self) -> Vec<Place> {
        let order = &self.order;
        self.rows.sort_by(|left, right| order.compare(&left.0, &right.0));
        let Some((bound, ..)) = self.rows.get(self.count - 1) else { return Vec::new() };
        let ties = self.rows[self.count..]
            .iter()
            .take_while(|row| self.with_ties && order.compare(&row.0, bound).is_eq());
        let end = self.count + ties.count();
        self.bound = Some(bound.clone());
        let dropped = self.rows.drain(end..).map(|(_, place, _)| place).collect();
        self.bytes = self.rows.iter().map(candidate_bytes).sum();
        self.cut_at = end * 2;
        dropped
    }
}

impl Reducer {
    pub fn new(reduction: Reduction) -> Option<Reducer> {
        let method = match reduction.kind {
            Kind::Top { order, count, with_ties } => {
                let key = |(index, (descending, nulls_first))| {
                    let expression = Expr::Column { index, ty: SqlType::new(oid::UNKNOWN) };
                    SortKey { expression, descending, nulls_first }
                };
                let keys: Vec<SortKey> = order.into_iter().enumerate().map(key).collect();
                let (order, cut_at) = (SortOrder::over_keys(&keys), count.checked_mul(2)?);
                let (rows, bound) = (Vec::new(), None);
                Method::Top(Top { order, count, with_ties, rows, bytes: 0, cut_at, bound })
            }
            Kind::Distinct => Method::Distinct(KeySet::default()),
            Kind::Groups { sets, calls } => {
                Method::Groups(Groups::new(reduction.keys, sets, calls)?)
            }
        };
        let absorbed = vec![0; reduction.stages.len() + 1];
        Some(Reducer { method, rows: Vec::new(), bytes: 0, absorbed, spare: None })
    }

    /// The memory that the page needs so far.
    pub fn size_bytes(&self) -> usize {
        self.bytes
            + match &self.method {
                Method::Top(top) => top.bytes,
                Method::Distinct(_) => 0,
                Method::Groups(groups) => groups.bytes,
            }
    }

    /// Returns a row to the reader.
    pub fn keep(&mut self, place: Place, value: Vec<u8>) {
        self.bytes += place.key.len() + value.len() + 64;
        self.rows.push((place, value));
    }

    /// Counts a row that is not returned, because of the stage with this number.
    pub fn absorb(&mut self, stage: usize, place: impl FnOnce() -> Place) {
        self.absorbed[stage] += 1;
        self.spare.get_or_insert_with(place);
    }

    fn cut(&mut self) {
        let Method::Top(top) = &mut self.method else { return };
        for place in top.cut() {
            self.absorb(self.absorbed.len() - 1, || place);
        }
    }

    /// Adds a row that has passed all stages. Returns `None` if the page must be declined.
    pub fn add(
        &mut self,
        values: &[Datum],
        row: Input<'_>,
        session: &dyn EvalContext,
    ) -> Option<()> {
        let last_stage = self.absorbed.len() - 1;
        match &mut self.method {
            Method::Top(top) if top.rejects(values) => self.absorb(last_stage, row.place),
            Method::Top(top) => {
                let candidate = (values.to_vec(), (row.place)(), (row.value)());
                top.bytes += candidate_bytes(&candidate);
                top.rows.push(candidate);
                if top.rows.len() >= top.cut_at {
                    self.cut();
                }
            }
            Method::Distinct(seen) => {
                let key = HashKey::new(values.to_vec());
                let bytes = row_bytes(&key.values);
                if seen.insert(key) {
                    self.bytes += bytes;
                    self.keep((row.place)(), (row.value)());
                } else {
                    self.absorb(last_stage, row.place);
                }
            }
            Method::Groups(groups) if groups.accepts(values) => {
                groups.add(values, row.place, session)?;
                self.absorb(last_stage, row.place);
            }
            Method::Groups(_) => self.keep((row.place)(), (row.value)()),
        }
        Some(())
    }

    /// Appends the entries of the page.
    pub fn finish(mut self, page: &mut BytesMut) -> Option<()> {
        self.cut();
        let (mut entries, mut summaries) = (self.rows, BTreeMap::<Place, Summary>::new());
        match self.method {
            Method::Top(top) => entries.extend(top.rows.into_iter().map(|row| (row.1, row.2))),
            Method::Distinct(_) => {}
            Method::Groups(groups) => groups.finish(&mut summaries)?,
        }
        if let Some(place) = self.spare {
            summaries.entry(place).or_default().absorbed = self.absorbed;
        }
        for (place, summary) in summaries {
            entries.push((place, summary.encode()?));
        }
        entries.sort_unstable_by_key(|(place, _)| place.number);
        entries.iter().for_each(|(place, value)| Page::encode_row(&place.key, value, page));
        Some(())
    }
}
