//! Partial aggregation on integers that are read directly from stored rows.
//!
//! It applies if no join multiplies rows, the join keys are plain columns of an [`IntegerKind`], and
//! the aggregates are `count`, `sum`, `avg`, `min` and `max`. A group key may also be a
//! [`CodedKey`], and an aggregate's argument a [`Term`]. No row is decoded then. Sums of integers
//! cannot overflow, because they have 128 bits. The results are the same partial states that the
//! aggregates' accumulators would have produced.

mod coded_keys;
mod terms;

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use encoding::RowView;
use hashbrown::HashTable;
use planner::expression::{Aggregate, Expr};
use planner::plan::{AggregateNode, ScanColumn};
use types::numeric::Numeric;
use types::{Datum, Oid, Row, SqlResult};

use super::aggregate::hash_of;
use super::hash_join::Table;
use super::partial_aggregate::PartialGroup;
use super::pipeline::{Pipeline, ProbeOutput, Step};
use crate::evaluate::Scope;
use crate::integer_columns::{IntegerColumn, IntegerKind, integer_of};
use crate::keys::FastHasher;
use crate::rows::RowCodec;
use coded_keys::{CodedKey, Dictionary};
use terms::Term;

/// An aggregation and the [`Pipeline`] below it, expressed over the columns of stored rows.
pub(super) struct IntegerProgram {
    codec: Arc<RowCodec>,
    joins: Vec<Join>,
    keys: Vec<Key>,
    /// The only grouping set. It contains all keys.
    set: Vec<usize>,
    calls: Vec<(Function, Argument)>,
}

enum Key {
    Integer(Operand),
    Coded(CodedKey),
}

enum Argument {
    /// The `*` of `count(*)`.
    Row,
    Integer(Operand),
    Number(Term),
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
    /// The position of any other column of the stored row.
    Encoded(usize),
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
pub enum Function {
    Count,
    /// `sum` or `avg`, which have the same state.
    Sum,
    Min,
    Max,
}

/// The state of one aggregate for one group.
#[derive(Clone, Default)]
pub struct Total {
    /// The number of inputs that were not NULL.
    rows: i64,
    value: i128,
    /// Takes the place of `value` if the inputs are `numeric`.
    number: Option<Numeric>,
}

impl Function {
    /// Maps the `pg_proc` OID of an aggregate to its function.
    pub fn of(function: Oid) -> Option<Function> {
        Some(match function {
            2147 | 2803 => Function::Count,
            2100..=2103 | 2107..=2109 | 2114 => Function::Sum,
            2131..=2133 | 2138 | 2142 | 2143 | 2146 => Function::Min,
            2115..=2117 | 2122 | 2126 | 2127 | 2130 => Function::Max,
            _ => return None,
        })
    }

    #[inline]
    pub fn add(self, total: &mut Total, number: i64) {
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

    #[inline]
    pub fn add_number(self, total: &mut Total, number: Numeric) -> SqlResult<()> {
        total.rows += 1;
        match (self, &mut total.number) {
            (Function::Count, _) => {}
            (_, held @ None) => *held = Some(number),
            (Function::Sum, Some(sum)) => *sum = sum.add(&number)?,
            (Function::Min, Some(least)) if number < *least => *least = number,
            (Function::Max, Some(greatest)) if number > *greatest => *greatest = number,
            (Function::Min | Function::Max, Some(_)) => {}
        }
        Ok(())
    }

    /// Like [`Function::state`], for `numeric` inputs.
    pub fn number_state(self, total: &Total) -> Row {
        let number = total.number.clone().map_or(Datum::Null, Datum::Numeric);
        match self {
            Function::Count => vec![Datum::Int8(total.rows)],
            Function::Sum => vec![number, Datum::Int8(total.rows)],
            Function::Min | Function::Max => vec![number],
        }
    }

    /// Converts `total` to the format of [`functions::definition::Accumulator::state`]. `kind` is
    /// that of the aggregate's argument.
    pub fn state(self, &Total { rows, value, .. }: &Total, kind: IntegerKind) -> Row {
        match self {
            Function::Count => vec![Datum::Int8(rows)],
            Function::Sum => [(value >> 64) as i64, value as i64, rows].map(Datum::Int8).into(),
            Function::Min | Function::Max => vec![kind.datum((rows > 0).then_some(value as i64))],
        }
    }
}

/// The columns of a row at one stage of the pipeline.
struct Columns<'a> {
    codec: &'a RowCodec,
    sources: Vec<Option<Source>>,
    /// The joins before the stage.
    joins: Vec<Join>,
}

impl Columns<'_> {
    /// Returns the source of `expression`, if it is a column that has one.
    fn source_of(&self, expression: &Expr) -> Option<Source> {
        let Expr::Column { index, .. } = expression else { return None };
        *self.sources.get(*index)?
    }

    /// Whether `source` is an encoded column whose type passes `is_type`, or a joined column whose
    /// values are all NULL or pass `is_value`.
    fn holds_only(
        &self,
        source: Source,
        is_type: impl Fn(Oid) -> bool,
        is_value: impl Fn(&Datum) -> bool,
    ) -> bool {
        match source {
            Source::Stored(_) => false,
            Source::Encoded(position) => {
                self.codec.types().get(position).is_some_and(|&type_oid| is_type(type_oid))
            }
            Source::Joined { join, column } => {
                let fits = |value: &Datum| value.is_null() || is_value(value);
                self.joins[join].table.rows().all(|row| row.get(column).is_some_and(fits))
            }
        }
    }
}

/// A stored row, and the rows that the joins have matched with it.
struct Input<'a> {
    codec: &'a RowCodec,
    view: &'a RowView<'a>,
    lookups: &'a [Lookup<'a>],
}

impl<'a> Input<'a> {
    /// Returns `None` if the join has no match.
    #[inline]
    fn joined(&self, join: usize, column: usize) -> Option<&'a Datum> {
        self.lookups[join].found.map(|row| &row[column])
    }

    fn value(&self, source: Source) -> SqlResult<Datum> {
        match source {
            Source::Stored(column) => Ok(column.kind.datum(column.read(self.view)?)),
            Source::Encoded(position) => self.codec.column(self.view, position),
            Source::Joined { join, column } => {
                Ok(self.joined(join, column).cloned().unwrap_or_default())
            }
        }
    }
}

impl Operand {
    fn of(expression: &Expr, columns: &Columns<'_>) -> Option<Operand> {
        let Expr::Column { ty, .. } = expression else { return None };
        let (source, kind) = (columns.source_of(expression)?, IntegerKind::of_type(ty.oid)?);
        let has_kind = matches!(source, Source::Stored(column) if column.kind == kind)
            || columns.holds_only(source, |_| false, |value| kind.describes(value));
        has_kind.then_some(Operand { source, kind })
    }

    #[inline]
    fn read(&self, input: &Input<'_>) -> SqlResult<Option<i64>> {
        match &self.source {
            Source::Stored(column) => column.read(input.view),
            Source::Encoded(_) => Ok(integer_of(&input.value(self.source)?)),
            Source::Joined { join, column } => {
                Ok(input.joined(*join, *column).and_then(integer_of))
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
        codec: &Arc<RowCodec>,
        scope: &Scope<'_>,
    ) -> Option<IntegerProgram> {
        let [set] = node.sets.as_slice() else { return None };
        if !(0..node.keys.len()).all(|key| set.contains(&key)) {
            return None;
        }
        let stored = |column: &ScanColumn| {
            let ScanColumn::Attribute(position) = *column else { return None };
            Some(codec.integer_column(*column).map_or(Source::Encoded(position), Source::Stored))
        };
        let sources = columns.iter().map(stored).collect();
        let mut columns = Columns { codec, sources, joins: Vec::new() };
        for (stage, step) in pipeline.steps().enumerate() {
            match step {
                Step::Filter(_) => return None,
                // The expressions of a pipeline cannot fail, so unused ones need not be evaluated.
                Step::Project(values) => {
                    columns.sources = values.iter().map(|value| columns.source_of(value)).collect();
                }
                Step::Probe(probe) => {
                    let ([key], None) = (probe.keys.as_slice(), &probe.condition) else {
                        return None;
                    };
                    let (key, join) = (Operand::of(key, &columns)?, columns.joins.len());
                    if matches!(probe.output, ProbeOutput::Pairs | ProbeOutput::PairsOrPadded) {
                        if !probe.table.has_unique_keys() {
                            return None;
                        }
                        let joined = |column| Some(Source::Joined { join, column });
                        columns.sources.extend((0..probe.right_width).map(joined));
                    }
                    let table = Arc::clone(&probe.table);
                    columns.joins.push(Join { stage, table, key, output: probe.output });
                }
            }
        }
        let argument = |expression: &Expr| match Operand::of(expression, &columns) {
            Some(operand) => Some(Argument::Integer(operand)),
            // `numeric` can overflow, and that error would have to fail only the row's group.
            None if node.marks_failed_groups => None,
            None => Term::of(expression, &columns, scope, 0).map(Argument::Number),
        };
        let call = |aggregate: &Aggregate| {
            let Aggregate { distinct, order_by, filter, .. } = aggregate;
            let is_plain = !distinct && order_by.is_empty() && filter.is_none();
            let function = Function::of(aggregate.function.oid).filter(|_| is_plain)?;
            match (function, aggregate.arguments.as_slice()) {
                (Function::Count, []) => Some((function, Argument::Row)),
                (_, [expression]) => Some((function, argument(expression)?)),
                _ => None,
            }
        };
        let key = |expression: &Expr| match Operand::of(expression, &columns) {
            Some(operand) => Some(Key::Integer(operand)),
            None => CodedKey::of(expression, &columns).map(Key::Coded),
        };
        let keys = node.keys.iter().map(key).collect::<Option<_>>()?;
        let calls = node.aggregates.iter().map(call).collect::<Option<_>>()?;
        let (codec, joins) = (Arc::clone(codec), columns.joins);
        Some(IntegerProgram { codec, joins, keys, set: set.clone(), calls })
    }

    pub fn start(&self) -> IntegerGroups<'_> {
        IntegerGroups {
            program: self,
            lookups: vec![Lookup::default(); self.joins.len()],
            dictionaries: self.keys.iter().map(|_| Dictionary::default()).collect(),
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
    /// One for each key. Those of integer keys stay empty.
    dictionaries: Vec<Dictionary>,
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
        let numbers = self.totals.iter().filter_map(|total| total.number.as_ref());
        let heap_bytes = numbers.map(Numeric::large_bytes).sum::<usize>()
            + self.dictionaries.iter().map(Dictionary::size_bytes).sum::<usize>();
        self.count() * size_of::<PartialGroup>() + values * size_of::<Datum>() + heap_bytes
    }

    /// Passes a stored row through the joins, and adds it to its group.
    #[inline]
    pub fn add(&mut self, view: &RowView<'_>) -> SqlResult<()> {
        let (program, codec) = (self.program, &*self.program.codec);
        self.rows += 1;
        for (position, join) in program.joins.iter().enumerate() {
            let key = join.key.read(&Input { codec, view, lookups: &self.lookups })?;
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
        let input = Input { codec, view, lookups: &self.lookups };
        for (position, (key, held)) in program.keys.iter().zip(&mut self.key).enumerate() {
            let number = match key {
                Key::Integer(operand) => operand.read(&input)?,
                Key::Coded(key) => self.dictionaries[position].number(key, &input)?,
            };
            if *held != number {
                (*held, self.last) = (number, None);
            }
        }
        let group = match self.last {
            Some(group) => group,
            None => self.find_or_insert(),
        };
        let input = Input { codec, view, lookups: &self.lookups };
        let totals = &mut self.totals[group * program.calls.len()..];
        for ((function, argument), total) in program.calls.iter().zip(totals) {
            match argument {
                Argument::Row => total.rows += 1,
                Argument::Integer(operand) => {
                    if let Some(number) = operand.read(&input)? {
                        function.add(total, number);
                    }
                }
                Argument::Number(term) => {
                    if let Some(number) = term.read(&input)? {
                        function.add_number(total, number)?;
                    }
                }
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
            let values = numbers.zip(&self.dictionaries).map(|((key, number), values)| match key {
                Key::Integer(operand) => operand.kind.datum(*number),
                Key::Coded(_) => values.value(*number),
            });
            let keys: Row = values.collect();
            let totals = program.calls.iter().zip(&self.totals[group * program.calls.len()..]);
            let states = totals.map(|((function, argument), total)| match argument {
                Argument::Row => function.state(total, IntegerKind::Int8),
                Argument::Integer(operand) => function.state(total, operand.kind),
                Argument::Number(_) => function.number_state(total),
            });
            let hash = hash_of(0, &program.set, &keys.iter().map(Cow::Borrowed).collect());
            groups.push(PartialGroup { set: 0, hash, keys, states: states.collect() });
        }
        groups
    }
}
