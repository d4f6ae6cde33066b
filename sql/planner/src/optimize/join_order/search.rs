//! Searches for the cheapest order of joins. For up to twelve inputs it uses dynamic programming over
//! left-deep orders, and for more inputs a greedy search.
//!
//! If the best left-deep order of a few inputs has large intermediate results, the search also tries
//! *bushy* orders, which join the results of two joins. It also tries a *cautious* order, which tests
//! the conditions without a reliable estimate early, because they may leave far fewer rows than assumed.

use super::{Leaf, PAIR_COST, Term};

/// The largest number of inputs for which all left-deep orders are tried.
const MAXIMUM_SEARCH: usize = 12;
/// The largest number of inputs for which bushy orders are tried.
const MAXIMUM_BUSHY: usize = 7;
/// A bushy order must be cheaper than the best left-deep one by this factor.
const BUSHY_GAIN: f64 = 2.0;
/// A cautious order is sought for joins that cost this many times as much as their inputs. It may cost
/// `CAUTIOUS_COST_MAX` times as much as the cheapest order.
const CAUTIOUS_FROM_COST: f64 = 8.0;
const CAUTIOUS_COST_MAX: f64 = 2.0;
/// The values of [`Costing::later_share`] that are tried for it.
const LATER_SHARES: [f64; 2] = [0.01, 0.3];
/// The assumed chance that joins have fewer rows than a LIMIT wants, so that they run to their end.
const CHANCE_OF_TOO_FEW_ROWS: f64 = 0.05;
/// The cost of reading or returning one row in a join.
const ROW_COST: f64 = 0.01;
/// The assumed cost of one run of a subquery in a join condition.
const SUBQUERY_COST: f64 = 1.0;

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
}

/// How the steps of an order are priced.
#[derive(Clone, Copy)]
struct Costing {
    /// Whether the result must keep the order of the first input, which rules out hash joins.
    keeps_order: bool,
    /// The share of its cost with which a step counts, for each guessed condition that precedes it.
    later_share: f64,
}

const PLAIN: Costing = Costing { keeps_order: false, later_share: 1.0 };

/// The cheapest known way to join a set of inputs.
#[derive(Clone, Copy)]
struct Entry {
    rows: f64,
    cost: f64,
    /// The bit set of the inputs on the right side of the last join.
    last: usize,
}

/// The entry of each bit set of inputs.
type Table = [Option<Entry>];

/// The fractions of the pairs of rows that pass the conditions of one join.
struct Kept {
    by_all: f64,
    /// The fraction that passes the hash keys, if there are any.
    by_keys: Option<f64>,
    /// The fraction for which a subquery runs.
    by_subqueries: f64,
}

impl Search {
    /// The best order for all rows that begins with one of `starts`. The inputs in a group have the
    /// starts `wholes`.
    pub fn best(&self, starts: &[Start], wholes: &[Start]) -> Option<Found> {
        let mut found = self.left_deep(starts, PLAIN)?;
        if !(3..=MAXIMUM_BUSHY).contains(&starts.len()) {
            return Some(found);
        }
        // All orders have the same result.
        let work = |one: &Found| one.cost - one.rows * ROW_COST;
        let reading: f64 = self.leaves.iter().map(|leaf| leaf.cost).sum();
        if work(&found) >= reading * BUSHY_GAIN
            && let Some(bushy) = self.bushy(starts, wholes)
            && work(&bushy) * BUSHY_GAIN < work(&found)
            // A group delays the first rows, so it must then save a good part of the whole cost.
            && (starts == wholes || bushy.cost * BUSHY_GAIN < found.cost)
        {
            return Some(bushy);
        }
        if found.cost >= reading * CAUTIOUS_FROM_COST {
            let cautious = LATER_SHARES.into_iter().find_map(|later_share| {
                let order = self.left_deep(starts, Costing { later_share, ..PLAIN })?.order;
                let Entry { rows, cost, .. } = self.estimate(&order, (starts, wholes), PLAIN)?.1;
                (cost <= found.cost * CAUTIOUS_COST_MAX).then_some(Found { order, rows, cost })
            });
            found = cautious.unwrap_or(found);
        }
        Some(found)
    }

    /// The best order for the first rows, and its expected cost. `firsts` are the starts for those
    /// rows, and `wholes` the starts for all rows.
    pub fn first_rows(
        &self,
        firsts: &[Start],
        wholes: &[Start],
        keeps_order: bool,
    ) -> Option<(Vec<Step>, f64)> {
        // All orders cost about the same for very few rows, so also try the best one for all rows.
        let allowed: Vec<Start> = firsts.iter().zip(wholes).map(|(a, b)| a.and(*b)).collect();
        let safest = (firsts.len() > 2).then(|| self.best(&allowed, wholes)).flatten();
        let costing = Costing { keeps_order, ..PLAIN };
        let with_risk = |Found { order, .. }| {
            let cost = self.estimate(&order, (firsts, wholes), costing)?.1.cost;
            let whole =
                self.estimate(&order, (wholes, wholes), PLAIN).map_or(0.0, |all| all.1.cost);
            Some((order, cost + whole * CHANCE_OF_TOO_FEW_ROWS))
        };
        let orders = self.left_deep(firsts, costing).into_iter().chain(safest);
        orders.filter_map(with_risk).min_by(|a, b| a.1.total_cmp(&b.1))
    }

    fn left_deep(&self, starts: &[Start], costing: Costing) -> Option<Found> {
        if starts.len() > MAXIMUM_SEARCH {
            return self.greedy(starts, costing);
        }
        let table = self.table(starts, costing, &|_, _| None);
        best_of(&table, &table)
    }

    fn bushy(&self, starts: &[Start], wholes: &[Start]) -> Option<Found> {
        let groups = self.table(wholes, PLAIN, &|own, set| own[set]);
        match starts == wholes {
            true => best_of(&groups, &groups),
            false => best_of(&self.table(starts, PLAIN, &|_, set| groups[set]), &groups),
        }
    }

    /// The inputs of an order, and its rows and cost.
    fn estimate(
        &self,
        order: &[Step],
        (starts, wholes): (&[Start], &[Start]),
        costing: Costing,
    ) -> Option<(usize, Entry)> {
        let (Step::Input(first), later) = order.split_first()? else { return None };
        let (rows, cost) = starts[*first]?;
        let (mut set, mut entry) = (1 << first, Entry { rows, cost, last: 1 << first });
        for step in later {
            entry = match step {
                Step::Input(place) => self.extend((set as u64, entry), *place, costing)?,
                Step::Group(steps) => {
                    let group = self.estimate(steps, (wholes, wholes), PLAIN)?;
                    self.merge((set, entry), group, costing)
                }
            };
            set |= entry.last;
        }
        Some((set, entry))
    }

    /// The share of its cost with which the work after the joins of `set` counts.
    fn weight(&self, set: u64, Costing { later_share, .. }: Costing) -> f64 {
        if later_share == 1.0 {
            return 1.0;
        }
        let is_tested = |term: &&Term| term.is_guessed && term.set & !set == 0;
        let is_filter =
            |(place, leaf): &(usize, &Leaf)| set >> place & 1 == 1 && leaf.keeps.is_some();
        let guesses = self.terms.iter().filter(is_tested).count()
            + self.leaves.iter().enumerate().filter(is_filter).count();
        later_share.powi(guesses as i32)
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
        let mut subqueries = None;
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
                None if term.has_subquery => *subqueries.get_or_insert(1.0) *= term.selectivity,
                None => others *= term.selectivity,
            }
        }
        keys *= of_class.iter().flatten().product::<f64>();
        Kept {
            by_all: keys * others * subqueries.unwrap_or(1.0),
            by_keys: has_key.then_some(keys),
            by_subqueries: subqueries.map_or(0.0, |_| keys * others),
        }
    }

    /// The cost of a hash join or a nested loop, without that of its inputs and of its result.
    fn joining(
        (left, right): (f64, f64),
        kept: &Kept,
        stops_at_match: bool,
        costing: Costing,
    ) -> f64 {
        let pairs = left.max(1.0) * right;
        let rejected = |tested: f64| pairs * (tested - kept.by_all).max(0.0) * PAIR_COST;
        match kept.by_keys.filter(|_| !costing.keeps_order) {
            Some(_) if stops_at_match => (left + right * 1.5) * ROW_COST,
            Some(tested) => (left + right * 1.5) * ROW_COST + rejected(tested),
            None => (left + right) * ROW_COST + rejected(1.0),
        }
    }

    /// Estimates the row count and cost after the join input at position `place` is joined to the
    /// inputs in the bit set `set`. Returns `None` if the input at `place` depends on an input that
    /// is not in `set`.
    fn extend(&self, (set, left): (u64, Entry), place: usize, costing: Costing) -> Option<Entry> {
        let Entry { rows, cost, .. } = left;
        let (leaf, own) = (&self.leaves[place], 1 << place);
        if leaf.depends & !set != 0 {
            return None;
        }
        let correlation = self.correlation(set, own);
        let per_row =
            leaf.lookups.iter().filter_map(|lookup| lookup.cost(set, leaf.all_rows, correlation));
        let keyed = leaf.keyed.iter().filter(|(others, _)| others & !set == 0).map(|one| one.1);
        let look_up = 0.5 + rows * per_row.chain(keyed).fold(f64::INFINITY, f64::min);
        let kept = self.kept((set, own), |term| match leaf.keeps.is_some() {
            true => term.owner == Some(place),
            false => term.owner.is_none() && term.set & own != 0 && term.set & set != 0,
        });
        let matches = (rows * leaf.rows * kept.by_all * correlation).max(1.0);
        let joined = match leaf.keeps {
            Some(share) => (rows * share).max(1.0),
            None => matches,
        };
        let step = match leaf.lateral_runs {
            Some(runs) => {
                rows.min(runs) * leaf.cost + rows * leaf.rows * (1.0 - kept.by_all) * PAIR_COST
            }
            None => {
                let stops = leaf.keeps.is_some();
                look_up.min(leaf.cost + Search::joining((rows, leaf.rows), &kept, stops, costing))
            }
        };
        let step = step + rows * leaf.rows * kept.by_subqueries * SUBQUERY_COST;
        let output = joined * ROW_COST * self.weight(set | own, costing);
        let cost = cost + step * self.weight(set, costing) + output;
        Some(Entry { rows: joined, cost, last: own as usize })
    }

    /// Estimates the inner join of two sets of inputs.
    fn merge(
        &self,
        (left, of_left): (usize, Entry),
        (right, of_right): (usize, Entry),
        costing: Costing,
    ) -> Entry {
        let sets = (left as u64, right as u64);
        let kept = self.kept(sets, |term| {
            term.owner.is_none() && term.set & sets.0 != 0 && term.set & sets.1 != 0
        });
        let pairs = of_left.rows * of_right.rows;
        let rows = (pairs * kept.by_all * self.correlation(sets.0, sets.1)).max(1.0);
        let joining = Search::joining((of_left.rows, of_right.rows), &kept, false, costing)
            + pairs * kept.by_subqueries * SUBQUERY_COST;
        Entry { rows, cost: of_left.cost + of_right.cost + joining + rows * ROW_COST, last: right }
    }

    /// The cheapest way to join each set of inputs. `group` gives the way to join a set that is the right
    /// side of a join, from the table so far.
    fn table(
        &self,
        starts: &[Start],
        costing: Costing,
        group: &dyn Fn(&Table, usize) -> Option<Entry>,
    ) -> Vec<Option<Entry>> {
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
            for right in (1..if count <= MAXIMUM_BUSHY { set } else { 0 }).filter(is_group) {
                if let (Some(of_left), Some(of_right)) = (table[set ^ right], group(&table, right))
                {
                    let merged = self.merge((set ^ right, of_left), (right, of_right), costing);
                    offer(&mut table[set], merged);
                }
            }
            let Some(left) = table[set] else { continue };
            for place in (0..count).filter(|place| set >> place & 1 == 0) {
                if let Some(joined) = self.extend((set as u64, left), place, costing) {
                    offer(&mut table[set | 1 << place], joined);
                }
            }
        }
        table
    }

    fn greedy(&self, starts: &[Start], costing: Costing) -> Option<Found> {
        let count = self.leaves.len();
        let mut order = Vec::with_capacity(count);
        let (mut set, mut joined) = (0u64, Entry { rows: 1.0, cost: 0.0, last: 0 });
        while order.len() < count {
            let step = |place: usize| match set {
                0 => starts[place].map(|(rows, cost)| Entry { rows, cost, last: 1 << place }),
                _ => self.extend((set, joined), place, costing),
            };
            let steps = (0..count).filter(|place| set >> place & 1 == 0).filter_map(step);
            joined = steps.min_by(|a, b| a.cost.total_cmp(&b.cost))?;
            order.push(Step::Input(joined.last.trailing_zeros() as usize));
            set |= joined.last as u64;
        }
        Some(Found { order, rows: joined.rows, cost: joined.cost })
    }
}

/// The order of all inputs in `table`. Its groups are those of the table `groups`.
fn best_of(table: &Table, groups: &Table) -> Option<Found> {
    let all = table.len() - 1;
    let Entry { rows, cost, .. } = table[all]?;
    Some(Found { order: steps(table, groups, all)?, rows, cost })
}

/// Reads the order of the inputs in `set` from the table of the dynamic programming.
fn steps(table: &Table, groups: &Table, mut set: usize) -> Option<Vec<Step>> {
    let mut order = Vec::new();
    while set != 0 {
        let last = table[set]?.last;
        order.push(match last.count_ones() {
            1 => Step::Input(last.trailing_zeros() as usize),
            _ => Step::Group(steps(groups, groups, last)?),
        });
        set &= !last;
    }
    order.reverse();
    Some(order)
}
