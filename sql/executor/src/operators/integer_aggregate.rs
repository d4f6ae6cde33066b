//! Partial aggregation of integer columns, directly from stored rows.
//!
//! It applies if the group keys, the join keys and the arguments of `count`, `sum`, `avg`, `min`
//! and `max` are all plain columns of an [`IntegerKind`], and no join multiplies rows. No row is
//! decoded then. Adding a row cannot overflow, because sums have 128 bits. The results are the same
//! partial states that the aggregates' accumulators would have produced.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use encoding::RowView;
use hashbrown::HashTable;
use planner::expression::{Aggregate, Expr};
use planner::plan::{AggregateNode, ScanColumn};
use types::{Datum, Oid, Row, SqlResult};

use super::aggregate::hash_of;
use super::hash_join::Table;
use super::partial_aggregate::PartialGroup;
use super::pipeline::{Pipeline, ProbeOutput, Step};
use crate::integer_columns::{IntegerColumn, IntegerKind, integer_of};
use crate::keys::FastHasher;
use crate::rows::RowCodec;

/// An aggregation and the [`Pipeline`] below it, expressed over the columns of stored rows.
pub(super) struct IntegerProgram {
    joins: Vec<Join>,
    keys: Vec<Operand>,
    /// The only grouping set. It contains all keys.
    set: Vec<usize>,
    /// Each aggregate's function and argument. Only `count(*)` has no argument.
    calls: Vec<(Function, Option<Operand>)>,
}

struct Join {
    /// The position of the join among the stages of the pipeline.
    stage: usize,
    table: Arc<Table>,
    key: Operand,
    output: ProbeOutput,
}

/// The origin of a column of a row in the pipeline.
#[derive(Clone, Copy)]
enum Source {
    Stored(IntegerColumn),
    /// A column of the right row that the join at position `join` has matched.
    Joined {
        join: usize,
        column: usize,
    },
}

#[derive(Clone, Copy)]
struct Operand {
    source: Source,
    kind: IntegerKind,
}

#[derive(Clone, Copy)]
enum Function {
    Count,
    /// `sum` or `avg`, which have the same state.
    Sum,
    Min,
    Max,
}

/// The state of one aggregate for one group.
#[derive(Clone, Copy, Default)]
struct Total {
    /// The number of inputs that were not NULL.
    rows: i64,
    value: i128,
}

impl Function {
    /// Maps the `pg_proc` OID of an aggregate to its function.
    fn of(function: Oid) -> Option<Function> {
        Some(match function {
            2147 | 2803 => Function::Count,
            2100..=2102 | 2107..=2109 => Function::Sum,
            2131..=2133 | 2138 | 2142 | 2143 => Function::Min,
            2115..=2117 | 2122 | 2126 | 2127 => Function::Max,
            _ => return None,
        })
    }

    #[inline]
    fn add(self, total: &mut Total, number: i64) {
        let number = i128::from(number);
        total.value = match self {
            Function::Count => 0,
            Function::Sum => total.value + number,
            Function::Min | Function::Max if total.rows == 0 => number,
            Function::Min => total.value.min(number),
            Function::Max => total.value.max(number),
        };
        total.rows += 1;
    }

    /// Converts `total` to the format of [`functions::definition::Accumulator::state`]. `kind` is
    /// that of the aggregate's argument.
    fn state(self, Total { rows, value }: Total, kind: IntegerKind) -> Row {
        match self {
            Function::Count => vec![Datum::Int8(rows)],
            Function::Sum => [(value >> 64) as i64, value as i64, rows].map(Datum::Int8).into(),
            Function::Min | Function::Max => vec![kind.datum((rows > 0).then_some(value as i64))],
        }
    }
}

/// Returns the source of `expression`, if it is a column that has one.
fn source_of(expression: &Expr, sources: &[Option<Source>]) -> Option<Source> {
    let Expr::Column { index, .. } = expression else { return None };
    *sources.get(*index)?
}

impl Operand {
    fn of(expression: &Expr, sources: &[Option<Source>], joins: &[Join]) -> Option<Operand> {
        let Expr::Column { ty, .. } = expression else { return None };
        let (source, kind) = (source_of(expression, sources)?, IntegerKind::of_type(ty.oid)?);
        let has_kind = match source {
            Source::Stored(column) => column.kind == kind,
            Source::Joined { join, column } => {
                let mut rows = joins[join].table.rows();
                rows.all(|row| row.get(column).is_some_and(|value| kind.describes(value)))
            }
        };
        has_kind.then_some(Operand { source, kind })
    }

    #[inline]
    fn read(&self, view: &RowView<'_>, lookups: &[Lookup<'_>]) -> SqlResult<Option<i64>> {
        match &self.source {
            Source::Stored(column) => column.read(view),
            Source::Joined { join, column } => {
                Ok(lookups[*join].found.and_then(|row| integer_of(&row[*column])))
            }
        }
    }
}

impl IntegerProgram {
    /// Returns `None` if the aggregation or the pipeline needs decoded rows. `columns` are the
    /// columns of the scan below the pipeline.
    pub fn new(
        node: &AggregateNode,
        pipeline: &Pipeline,
        columns: &[ScanColumn],
        codec: &RowCodec,
    ) -> Option<IntegerProgram> {
        let [set] = node.sets.as_slice() else { return None };
        if !(0..node.keys.len()).all(|key| set.contains(&key)) {
            return None;
        }
        let stored = |column: &ScanColumn| codec.integer_column(*column).map(Source::Stored);
        let mut sources: Vec<Option<Source>> = columns.iter().map(stored).collect();
        let mut joins = Vec::new();
        for (stage, step) in pipeline.steps().enumerate() {
            match step {
                Step::Filter(_) => return None,
                // The expressions of a pipeline cannot fail, so unused ones need not be evaluated.
                Step::Project(expressions) => {
                    sources = expressions.iter().map(|value| source_of(value, &sources)).collect();
                }
                Step::Probe(probe) => {
                    let ([key], None) = (probe.keys.as_slice(), &probe.condition) else {
                        return None;
                    };
                    let key = Operand::of(key, &sources, &joins)?;
                    if matches!(probe.output, ProbeOutput::Pairs | ProbeOutput::PairsOrPadded) {
                        if !probe.table.has_unique_keys() {
                            return None;
                        }
                        let joined = |column| Some(Source::Joined { join: joins.len(), column });
                        sources.extend((0..probe.right_width).map(joined));
                    }
                    let table = Arc::clone(&probe.table);
                    joins.push(Join { stage, table, key, output: probe.output });
                }
            }
        }
        let operand = |expression: &Expr| Operand::of(expression, &sources, &joins);
        let call = |aggregate: &Aggregate| {
            let Aggregate { distinct, order_by, filter, .. } = aggregate;
            let is_plain = !distinct && order_by.is_empty() && filter.is_none();
            let function = Function::of(aggregate.function.oid).filter(|_| is_plain)?;
            match (function, aggregate.arguments.as_slice()) {
                (Function::Count, []) => Some((function, None)),
                (_, [argument]) => Some((function, Some(operand(argument)?))),
                _ => None,
            }
        };
        let calls = node.aggregates.iter().map(call).collect::<Option<_>>()?;
        let keys = node.keys.iter().map(operand).collect::<Option<_>>()?;
        Some(IntegerProgram { joins, keys, set: set.clone(), calls })
    }

    pub fn start(&self) -> IntegerGroups<'_> {
        IntegerGroups {
            program: self,
            lookups: vec![Lookup::default(); self.joins.len()],
            positions: HashTable::new(),
            keys: Vec::new(),
            totals: Vec::new(),
            key: vec![None; self.keys.len()],
            last: None,
            rows: 0,
        }
    }
}

/// The latest lookup in a join's hash table. Adjacent rows often have the same key.
#[derive(Clone, Copy, Default)]
struct Lookup<'a> {
    key: Option<i64>,
    found: Option<&'a [Datum]>,
    /// The number of rows that the join has dropped.
    dropped: u64,
}

/// The groups of one batch, in the order of their first rows.
pub(super) struct IntegerGroups<'a> {
    program: &'a IntegerProgram,
    lookups: Vec<Lookup<'a>>,
    positions: HashTable<usize>,
    /// The keys of all groups, group after group.
    keys: Vec<Option<i64>>,
    /// The aggregate states of all groups, group after group.
    totals: Vec<Total>,
    /// The key of the latest row that passed the joins, and the position of its group.
    key: Vec<Option<i64>>,
    last: Option<usize>,
    /// The number of scanned rows.
    rows: u64,
}

fn hash_key(key: &[Option<i64>]) -> u64 {
    let mut hasher = FastHasher::default();
    key.iter().for_each(|number| number.unwrap_or(i64::MIN).hash(&mut hasher));
    hasher.finish()
}

impl IntegerGroups<'_> {
    pub fn count(&self) -> usize {
        self.positions.len()
    }

    /// Estimates the memory of the groups that [`IntegerGroups::finish`] returns.
    pub fn size_bytes(&self) -> usize {
        let values = self.keys.len() + 4 * self.totals.len();
        self.count() * size_of::<PartialGroup>() + values * size_of::<Datum>()
    }

    /// Passes a stored row through the joins, and adds it to its group.
    #[inline]
    pub fn add(&mut self, view: &RowView<'_>) -> SqlResult<()> {
        let program = self.program;
        self.rows += 1;
        for (position, join) in program.joins.iter().enumerate() {
            let key = join.key.read(view, &self.lookups)?;
            let lookup = &mut self.lookups[position];
            if lookup.key != key {
                lookup.key = key;
                lookup.found = join.table.first_match(&join.key.kind.datum(key));
            }
            let passes = match join.output {
                ProbeOutput::Pairs | ProbeOutput::Matched => lookup.found.is_some(),
                ProbeOutput::Unmatched => lookup.found.is_none(),
                ProbeOutput::PairsOrPadded => true,
            };
            if !passes {
                lookup.dropped += 1;
                return Ok(());
            }
        }
        for (operand, held) in program.keys.iter().zip(&mut self.key) {
            let number = operand.read(view, &self.lookups)?;
            if *held != number {
                (*held, self.last) = (number, None);
            }
        }
        let group = match self.last {
            Some(group) => group,
            None => self.find_or_insert(),
        };
        let totals = &mut self.totals[group * program.calls.len()..];
        for ((function, argument), total) in program.calls.iter().zip(totals) {
            let number = match argument {
                Some(argument) => argument.read(view, &self.lookups)?,
                None => Some(0),
            };
            if let Some(number) = number {
                function.add(total, number);
            }
        }
        Ok(())
    }

    /// Returns the position of the group of `self.key`, and remembers it in `self.last`.
    fn find_or_insert(&mut self) -> usize {
        let (key, keys) = (self.key.as_slice(), self.keys.as_slice());
        let key_of = |group: usize| &keys[group * key.len()..][..key.len()];
        let hash = hash_key(key);
        let found = self.positions.find(hash, |&group| key_of(group) == key).copied();
        let group = found.unwrap_or(self.positions.len());
        if found.is_none() {
            self.positions.insert_unique(hash, group, |&group| hash_key(key_of(group)));
            self.keys.extend_from_slice(key);
            self.totals.resize((group + 1) * self.program.calls.len(), Total::default());
        }
        self.last = Some(group);
        group
    }

    /// Returns the groups, and adds the row counts of the stages to `pipeline`.
    pub fn finish(self, pipeline: &Pipeline) -> Vec<PartialGroup> {
        let program = self.program;
        let mut rows = vec![self.rows; pipeline.steps().count() + 1];
        for (join, lookup) in program.joins.iter().zip(&self.lookups) {
            rows[join.stage + 1..].iter_mut().for_each(|rows| *rows -= lookup.dropped);
        }
        pipeline.count_rows(&rows);
        let mut groups = Vec::with_capacity(self.count());
        for group in 0..self.count() {
            let numbers = program.keys.iter().zip(&self.keys[group * program.keys.len()..]);
            let keys: Row = numbers.map(|(key, number)| key.kind.datum(*number)).collect();
            let totals = program.calls.iter().zip(&self.totals[group * program.calls.len()..]);
            let states = totals.map(|((function, argument), total)| {
                function.state(*total, argument.map_or(IntegerKind::Int8, |argument| argument.kind))
            });
            let hash = hash_of(0, &program.set, &keys.iter().map(Cow::Borrowed).collect());
            groups.push(PartialGroup { set: 0, hash, keys, states: states.collect() });
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use functions::FunctionBody;
    use functions::context::NoSession;

    use super::*;

    #[test]
    fn integer_aggregate_states_match_builtin_accumulators() {
        let inputs: [&[i64]; 4] = [&[], &[3, -9, 4], &[i64::MAX; 3], &[i64::MIN, i64::MIN, -1]];
        let mut checked = 0;
        for builtin in functions::tables::all_functions() {
            let Some(function) = Function::of(builtin.oid) else { continue };
            let FunctionBody::Aggregate(definition) = builtin.body else {
                panic!("{} is no aggregate", builtin.name);
            };
            let kind = builtin.arguments.first().copied().and_then(IntegerKind::of_type);
            let kind = kind.unwrap_or(IntegerKind::Int8);
            for numbers in inputs {
                let mut accumulator = builtin.accumulator(definition, &builtin.arguments);
                let mut total = Total::default();
                for &number in numbers {
                    let value = kind.datum(Some(number));
                    function.add(&mut total, integer_of(&value).expect("an integer"));
                    accumulator.add(&NoSession::default(), &[value]).expect("cannot fail");
                }
                let (found, expected) = (Some(function.state(total, kind)), accumulator.state());
                assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{}", builtin.oid);
            }
            checked += 1;
        }
        assert_eq!(checked, 20);
    }
}
