//! Searches for the cheapest order of joins. For up to twelve inputs it uses dynamic programming over
//! left-deep orders, and for more inputs a greedy search.
//!
//! If the best left-deep order of a few inputs has large intermediate results, the search also tries
//! *bushy* orders, which join the results of two joins.

use super::{Leaf, PAIR_COST, Term};

/// The largest number of inputs for which all left-deep orders are tried.
const MAXIMUM_SEARCH: usize = 12;
/// The largest number of inputs for which bushy orders are tried.
pub const MAXIMUM_BUSHY: usize = 7;
/// A bushy order must be cheaper than the best left-deep one by this factor.
const BUSHY_GAIN: f64 = 2.0;
/// The assumed chance that joins have fewer rows than a LIMIT wants, so that they run to their end.
const CHANCE_OF_TOO_FEW_ROWS: f64 = 0.01;
/// The cost of reading or returning one row in a join.
const ROW_COST: f64 = 0.01;

/// The estimated row count and cost of a join input if it comes first in the join order, or `None`
/// if it cannot come first.
pub(super) type Start = Option<(f64, f64)>;

/// The next right side in a join order.
pub enum Step {
    /// The position of an input.
    Input(usize),
    /// Several inputs that are joined with each other first.
    Group(Vec<Step>),
}

pub(super) struct Found {
    pub order: Vec<Step>,
    pub rows: f64,
    pub cost: f64,
}

pub(super) struct Search {
    pub leaves: Vec<Leaf>,
    pub terms: Vec<Term>,
    /// See [`super::correlated_pairs`].
    pub correlated: Vec<(u64, f64)>,
    pub classes: usize,
    /// Whether the result must keep the order of the first input. If so, the search does not
    /// consider hash joins.
    pub keeps_order: bool,
}

/// The cheapest known way to join a set of inputs.
#[derive(Clone, Copy)]
struct Entry {
    rows: f64,
    cost: f64,
    /// The bit set of the inputs on the right side of the last join.
    last: usize,
}

/// The fractions of the pairs of rows that pass the conditions of one join.
struct Kept {
    by_all: f64,
    /// The fraction that passes the hash keys, if there are any.
    by_keys: Option<f64>,
}

impl Search {
    pub fn best(&self, starts: &[Start]) -> Option<Found> {
        let found = self.left_deep(starts)?;
        // All orders have the same result.
        let work = |one: &Found| one.cost - one.rows * ROW_COST;
        let reading: f64 = self.leaves.iter().map(|leaf| leaf.cost).sum();
        if !(4..=MAXIMUM_BUSHY).contains(&starts.len()) || work(&found) < reading * BUSHY_GAIN {
            return Some(found);
        }
        let bushy = self.exhaustive(starts, true);
        bushy.filter(|bushy| work(bushy) * BUSHY_GAIN < work(&found)).or(Some(found))
    }

    /// The best order for the first rows, and its expected cost. `firsts` are the starts for those
    /// rows, and `wholes` the starts for all rows.
    pub fn first_rows(
        &mut self,
        firsts: &[Start],
        wholes: &[Start],
        keeps_order: bool,
    ) -> Option<(Vec<Step>, f64)> {
        // All orders cost about the same for very few rows, so also try the best one for all rows.
        let allowed: Vec<Start> = firsts.iter().zip(wholes).map(|(a, b)| a.and(*b)).collect();
        let safest = (firsts.len() > 2).then(|| self.left_deep(&allowed)).flatten();
        self.keeps_order = keeps_order;
        let orders = self.left_deep(firsts).into_iter().chain(safest);
        let orders: Vec<_> =
            orders.filter_map(|one| Some((self.cost_of(&one.order, firsts)?, one.order))).collect();
        self.keeps_order = false;
        let with_risk = |(cost, order): (f64, Vec<Step>)| {
            let risk = self.cost_of(&order, wholes).unwrap_or(0.0) * CHANCE_OF_TOO_FEW_ROWS;
            (order, cost + risk)
        };
        orders.into_iter().map(with_risk).min_by(|a, b| a.1.total_cmp(&b.1))
    }

    fn left_deep(&self, starts: &[Start]) -> Option<Found> {
        match starts.len() <= MAXIMUM_SEARCH {
            true => self.exhaustive(starts, false),
            false => self.greedy(starts),
        }
    }

    /// The cost of a left-deep order.
    fn cost_of(&self, order: &[Step], starts: &[Start]) -> Option<f64> {
        let (mut set, mut rows, mut cost) = (0u64, 0.0, 0.0);
        for step in order {
            let Step::Input(place) = *step else { return None };
            (rows, cost) = match set {
                0 => starts[place]?,
                _ => self.extend(set, rows, cost, place)?,
            };
            set |= 1 << place;
        }
        Some(cost)
    }

    /// The factor by which composite keys raise the selectivity of a join of two sets of inputs.
    fn correlation(&self, left: u64, right: u64) -> f64 {
        let is_completed = |pair: u64| pair & left != 0 && pair & right != 0;
        let completed = self.correlated.iter().filter(|(pair, _)| is_completed(*pair));
        completed.map(|(_, factor)| *factor).fold(1.0, f64::max)
    }

    /// Estimates the conditions of a join of two sets of inputs that `applies` selects.
    fn kept(&self, (left, right): (u64, u64), applies: impl Fn(&Term) -> bool) -> Kept {
        let is_within = |set: u64, side: u64| set != 0 && set & !side == 0;
        let (mut keys, mut others, mut has_key) = (1.0, 1.0, false);
        // Each side has only the values that are common to its members of a class. So the equality
        // between the members with the fewest values decides, which is the least selective one.
        let mut of_class = vec![None::<f64>; self.classes];
        for term in
            self.terms.iter().filter(|term| term.set & !(left | right) == 0 && applies(term))
        {
            let is_key = term.operands.is_some_and(|[a, b]| {
                is_within(a, left) && is_within(b, right)
                    || is_within(b, left) && is_within(a, right)
            });
            has_key |= is_key;
            match term.class {
                Some(class) => {
                    of_class[class] = Some(term.selectivity.max(of_class[class].unwrap_or(0.0)))
                }
                None if is_key => keys *= term.selectivity,
                None => others *= term.selectivity,
            }
        }
        keys *= of_class.iter().flatten().product::<f64>();
        Kept { by_all: keys * others, by_keys: has_key.then_some(keys) }
    }

    /// The cost of a hash join or a nested loop, without that of its inputs and of its result.
    fn joining(&self, (left, right): (f64, f64), kept: &Kept, stops_at_match: bool) -> f64 {
        let pairs = left.max(1.0) * right;
        let rejected = |tested: f64| pairs * (tested - kept.by_all).max(0.0) * PAIR_COST;
        match kept.by_keys.filter(|_| !self.keeps_order) {
            Some(_) if stops_at_match => (left + right * 1.5) * ROW_COST,
            Some(tested) => (left + right * 1.5) * ROW_COST + rejected(tested),
            None => (left + right) * ROW_COST + rejected(1.0),
        }
    }

    /// Estimates the row count and cost after the join input at position `place` is joined to the
    /// inputs in the bit set `set`. Returns `None` if the input at `place` depends on an input that
    /// is not in `set`.
    fn extend(&self, set: u64, rows: f64, cost: f64, place: usize) -> Option<(f64, f64)> {
        let (leaf, own) = (&self.leaves[place], 1 << place);
        if leaf.depends & !set != 0 {
            return None;
        }
        let correlation = self.correlation(set, own);
        let per_row =
            leaf.lookups.iter().filter_map(|lookup| lookup.cost(set, leaf.all_rows, correlation));
        let keyed = leaf.keyed.iter().filter(|(others, _)| others & !set == 0).map(|one| one.1);
        let look_up = 0.5 + rows * per_row.chain(keyed).fold(f64::INFINITY, f64::min);
        let kept = self.kept((set, own), |term| match leaf.is_nullable || leaf.keeps.is_some() {
            true => term.owner == Some(place),
            false => term.owner.is_none() && term.set & own != 0 && term.set & set != 0,
        });
        let matches = (rows * leaf.rows * kept.by_all * correlation).max(1.0);
        let joined = match leaf.keeps {
            Some(share) => (rows * share).max(1.0),
            None if leaf.is_nullable => matches.max(rows),
            None => matches,
        };
        let mut out = joined;
        if leaf.is_nullable {
            let above = self.kept((set, own), |term| term.owner.is_none() && term.set & own != 0);
            out = (joined * above.by_all).max(1.0);
        }
        let step = match leaf.is_lateral {
            true => rows * (leaf.cost + leaf.rows * (1.0 - kept.by_all) * PAIR_COST),
            false => look_up
                .min(leaf.cost + self.joining((rows, leaf.rows), &kept, leaf.keeps.is_some())),
        };
        Some((out, cost + step + joined * ROW_COST))
    }

    /// Estimates the inner join of two sets of inputs.
    fn merge(&self, (left, of_left): (usize, Entry), (right, of_right): (usize, Entry)) -> Entry {
        let sets = (left as u64, right as u64);
        let kept = self.kept(sets, |term| {
            term.owner.is_none() && term.set & sets.0 != 0 && term.set & sets.1 != 0
        });
        let pairs = of_left.rows * of_right.rows;
        let rows = (pairs * kept.by_all * self.correlation(sets.0, sets.1)).max(1.0);
        let joining = self.joining((of_left.rows, of_right.rows), &kept, false);
        Entry { rows, cost: of_left.cost + of_right.cost + joining + rows * ROW_COST, last: right }
    }

    fn exhaustive(&self, starts: &[Start], is_bushy: bool) -> Option<Found> {
        let count = self.leaves.len();
        let mut table: Vec<Option<Entry>> = vec![None; 1 << count];
        let offer = |slot: &mut Option<Entry>, entry: Entry| {
            if slot.is_none_or(|known| entry.cost < known.cost) {
                *slot = Some(entry);
            }
        };
        for (place, start) in starts.iter().enumerate() {
            table[1 << place] = start.map(|(rows, cost)| Entry { rows, cost, last: 1 << place });
        }
        for set in 1..table.len() {
            let is_group = |right: &usize| right & !set == 0 && right.count_ones() > 1;
            for right in (1..if is_bushy { set } else { 0 }).filter(is_group) {
                if let (Some(of_left), Some(of_right)) = (table[set ^ right], table[right]) {
                    offer(&mut table[set], self.merge((set ^ right, of_left), (right, of_right)));
                }
            }
            let Some(Entry { rows, cost, .. }) = table[set] else { continue };
            for place in (0..count).filter(|place| set >> place & 1 == 0) {
                if let Some((rows, cost)) = self.extend(set as u64, rows, cost, place) {
                    offer(&mut table[set | 1 << place], Entry { rows, cost, last: 1 << place });
                }
            }
        }
        let all = table.len() - 1;
        let Entry { rows, cost, .. } = table[all]?;
        Some(Found { order: steps(&table, all)?, rows, cost })
    }

    fn greedy(&self, starts: &[Start]) -> Option<Found> {
        let count = self.leaves.len();
        let mut order = Vec::with_capacity(count);
        let (mut set, mut rows, mut cost) = (0u64, 1.0, 0.0);
        while order.len() < count {
            let (place, step) = (0..count)
                .filter(|place| set >> place & 1 == 0)
                .filter_map(|place| {
                    let step =
                        if set == 0 { starts[place] } else { self.extend(set, rows, cost, place) };
                    step.map(|step| (place, step))
                })
                .min_by(|a, b| a.1.1.total_cmp(&b.1.1))?;
            order.push(Step::Input(place));
            set |= 1 << place;
            (rows, cost) = step;
        }
        Some(Found { order, rows, cost })
    }
}

/// Reads the order of the inputs in `set` from the table of the dynamic programming.
fn steps(table: &[Option<Entry>], mut set: usize) -> Option<Vec<Step>> {
    let mut order = Vec::new();
    while set != 0 {
        let last = table[set]?.last;
        order.push(match last.count_ones() {
            1 => Step::Input(last.trailing_zeros() as usize),
            _ => Step::Group(steps(table, last)?),
        });
        set &= !last;
    }
    order.reverse();
    Some(order)
}
