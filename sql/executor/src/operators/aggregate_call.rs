//! The state of one aggregate call for one group. It applies FILTER, DISTINCT, ORDER BY and WITHIN
//! GROUP before rows reach the aggregate function's accumulator.
//!
//! Rows that wait to be sorted, and the values seen by DISTINCT, can be spilled to sorted files.
//! DISTINCT then removes duplicates while it merges these files.

use std::ops::Range;

use functions::EvalContext;
use functions::definition::Accumulator;
use hashbrown::HashTable;
use planner::expression::{Aggregate, SortKey};
use smallvec::SmallVec;
use types::text_search::sort_key;
use types::{Datum, Row, SqlResult};

use super::sort::{Keyed, RowMerge, append_run, sort_keyed};
use crate::context::Context;
use crate::evaluate::{Scope, evaluate, holds, let_value};
use crate::inspect::expression_type;
use crate::keys::{HashKey, SortOrder, hash_values, normalize, same};
use crate::memory::{datum_bytes, row_bytes};
use crate::spill::{SpillFile, SpillWriter};

pub struct AggregateCall {
    accumulator: Box<dyn Accumulator>,
    distinct: Option<HashTable<HashKey>>,
    /// The sort keys and then the arguments of each input row so far, row after row. Set only if the
    /// inputs must be sorted before they are aggregated.
    collected: Option<Vec<Datum>>,
    /// The sorted spill files of this call's inputs, oldest first. Under DISTINCT, the files also
    /// list the values that the accumulator received before the first spill, so that those values
    /// are not added again. Each such value is stored as a row that has sort keys but no arguments.
    runs: Vec<SpillFile>,
    size: usize,
}

impl AggregateCall {
    pub fn new(aggregate: &Aggregate) -> AggregateCall {
        let accumulator =
            aggregate.function.accumulator(aggregate.definition, &aggregate.argument_types);
        let sorts = !aggregate.order_by.is_empty() || aggregate.definition.kind != 'n';
        AggregateCall {
            size: accumulator.size_bytes(),
            accumulator,
            distinct: aggregate.distinct.then(HashTable::new),
            collected: sorts.then(Vec::new),
            runs: Vec::new(),
        }
    }

    pub fn size_bytes(&self) -> usize {
        self.size + 64
    }

    /// Returns the partial state for [`AggregateCall::merge`]; `None` if this call does not support
    /// partial aggregation.
    pub fn state(&self) -> Option<Row> {
        if self.distinct.is_some() || self.collected.is_some() {
            return None;
        }
        self.accumulator.state()
    }

    /// Merges a partial `state` into this aggregate. The input rows of `state` must come after this
    /// aggregate's own. Returns the number of bytes by which this aggregate's state grew.
    pub fn merge(&mut self, state: &[Datum], session: &dyn EvalContext) -> SqlResult<usize> {
        self.accumulator.merge(session, state)?;
        Ok(self.grown())
    }

    fn grown(&mut self) -> usize {
        let size = self.accumulator.size_bytes();
        size.saturating_sub(std::mem::replace(&mut self.size, size))
    }

    /// Adds an input row to the aggregate. Returns the number of bytes by which the aggregate's
    /// state grew.
    pub fn add(
        &mut self,
        aggregate: &Aggregate,
        row: &[Datum],
        scope: &Scope<'_>,
    ) -> SqlResult<usize> {
        let session = scope.session;
        if !holds(aggregate.filter.as_ref(), row, scope)? {
            return Ok(0);
        }
        if let ([argument], None, None) =
            (aggregate.arguments.as_slice(), &self.distinct, &self.collected)
        {
            // Fast path for the common case of a single argument: pass the value to the accumulator
            // without copying it.
            let_value!(value = argument, row, scope);
            if value.is_null() && aggregate.definition.skips_null {
                return Ok(0);
            }
            self.accumulator.add(session, std::slice::from_ref(value))?;
            return Ok(self.grown());
        }
        if let ([], None, None) = (aggregate.arguments.as_slice(), &self.distinct, &self.collected)
        {
            self.accumulator.add(session, &[])?;
            return Ok(self.grown());
        }
        let mut arguments: SmallVec<Datum, 2> = SmallVec::new();
        for argument in &aggregate.arguments {
            arguments.push(evaluate(argument, row, scope)?);
        }
        if aggregate.definition.skips_null && arguments.iter().any(Datum::is_null) {
            return Ok(0);
        }
        let mut grown = 0;
        if let Some(distinct) = &mut self.distinct {
            let values: SmallVec<Datum, 2> =
                normalized(&arguments, aggregate).collect::<SqlResult<_>>()?;
            let hash = hash_values(&values);
            let is_same = |known: &HashKey| {
                known.hash == hash && known.values.iter().zip(&values).all(|(a, b)| same(a, b))
            };
            if distinct.find(hash, is_same).is_some() {
                return Ok(0);
            }
            let values = values.to_vec();
            grown += row_bytes(&values) + 32;
            distinct.insert_unique(hash, HashKey { hash, values }, |known| known.hash);
        }
        let Some(collected) = &mut self.collected else {
            self.accumulator.add(session, &arguments)?;
            return Ok(grown + self.grown());
        };
        let mut keys = SmallVec::<Datum, 2>::new();
        for key in &aggregate.order_by {
            let value = evaluate(&key.expression, row, scope)?;
            keys.push(normalize(value, expression_type(&key.expression).oid));
        }
        let within_group = aggregate.definition.kind != 'n';
        if within_group
            && aggregate.arguments.is_empty()
            && aggregate.definition.skips_null
            && keys.iter().any(Datum::is_null)
        {
            return Ok(grown);
        }
        if within_group && arguments.is_empty() {
            arguments = keys.clone();
        }
        for (value, key) in keys.iter_mut().zip(&aggregate.order_by) {
            if let Datum::Text(text) = value
                && let Some(bytes) = sort_key(expression_type(&key.expression).oid, text)
            {
                *value = Datum::Bytea(bytes.into());
            }
        }
        // A spill makes two vectors of each row.
        grown +=
            2 * size_of::<Row>() + keys.iter().chain(&arguments).map(datum_bytes).sum::<usize>();
        collected.extend(keys.into_iter().chain(arguments));
        Ok(grown)
    }

    /// Sorts the buffered inputs and appends them to `writer`. Returns the range of file offsets
    /// written, which the caller must then register with [`AggregateCall::add_run`].
    pub fn spill(
        &mut self,
        aggregate: &Aggregate,
        writer: &mut SpillWriter,
    ) -> SqlResult<Range<u64>> {
        let start = writer.offset();
        let seen = self.distinct.as_mut().map(std::mem::take);
        let mut rows: Vec<Keyed> = match (self.collected.as_mut(), seen) {
            (Some(collected), _) => {
                let (keys, width) = (aggregate.order_by.len(), collected_width(aggregate));
                let moved = |values: &mut [Datum]| -> Row {
                    values.iter_mut().map(std::mem::take).collect()
                };
                let keyed = |row: &mut [Datum]| (moved(&mut row[..keys]), moved(&mut row[keys..]));
                std::mem::take(collected).chunks_exact_mut(width).map(keyed).collect()
            }
            (None, Some(seen)) => {
                self.collected = Some(Vec::new());
                let mut rows = seen.into_iter().map(|key| (key.values, Row::new())).collect();
                append_run(&mut rows, &run_order(aggregate), writer)?;
                return Ok(start..writer.offset());
            }
            (None, None) => Vec::new(),
        };
        if aggregate.distinct {
            for (keys, arguments) in &mut rows {
                for value in normalized(arguments, aggregate) {
                    keys.push(value?);
                }
            }
        }
        append_run(&mut rows, &run_order(aggregate), writer)?;
        Ok(start..writer.offset())
    }

    pub fn add_run(&mut self, file: &SpillFile, offsets: Range<u64>) {
        if !offsets.is_empty() {
            self.runs.push(file.part(offsets));
        }
    }

    pub fn has_spilled(&self) -> bool {
        !self.runs.is_empty()
    }

    /// Returns the aggregate's result for one group. `group` is a row that begins with the group's
    /// keys. If any inputs were spilled to disk, the caller must first spill the remaining ones
    /// too.
    pub fn finish(
        &mut self,
        aggregate: &Aggregate,
        group: &[Datum],
        context: &Context,
    ) -> SqlResult<Datum> {
        let Some(collected) = self.collected.take() else {
            return self.accumulator.result(context.env());
        };
        let direct = aggregate.direct.iter().map(|value| evaluate(value, group, &context.scope()));
        let direct = direct.collect::<SqlResult<Row>>()?;
        let mut count = 0usize;
        let mut add = |arguments: &[Datum]| {
            count += 1;
            if count.is_multiple_of(1024) {
                context.check_interrupts()?;
            }
            match direct.is_empty() {
                true => self.accumulator.add(context.env(), arguments),
                false => self.accumulator.add(context.env(), &[&direct[..], arguments].concat()),
            }
        };
        if self.runs.is_empty() {
            // The collected rows already hold their evaluated sort keys, so sort by those values
            // without evaluating the ORDER BY expressions again.
            let mut rows: SmallVec<&[Datum], 16> =
                collected.chunks_exact(collected_width(aggregate)).collect();
            if rows.len() > 1 {
                let order = SortOrder::over_keys(&aggregate.order_by);
                sort_keyed(&mut rows, &order, |row| (row, row));
            }
            rows.iter().try_for_each(|row| add(&row[aggregate.order_by.len()..]))?;
            return self.accumulator.result(context.env());
        }
        assert!(collected.is_empty(), "the last run is spilled before the merge");
        let (order, mut last) = (run_order(aggregate), None::<Row>);
        let mut merge = RowMerge::new(&self.runs, run_keys(aggregate).count());
        while let Some((keys, arguments)) = merge.next(&order)? {
            let is_repeated = last.as_ref().is_some_and(|last| order.compare(last, &keys).is_eq());
            if !(aggregate.distinct && (is_repeated || arguments.is_empty())) {
                add(&arguments)?;
            }
            last = Some(keys);
        }
        self.accumulator.result(context.env())
    }
}

/// The number of values that are collected for each input row. A call with WITHIN GROUP and without
/// arguments aggregates its sort keys.
fn collected_width(aggregate: &Aggregate) -> usize {
    let keys = aggregate.order_by.len();
    match aggregate.arguments.len() {
        0 if aggregate.definition.kind != 'n' => 2 * keys,
        arguments => keys + arguments,
    }
    .max(1)
}

/// The values that DISTINCT compares.
fn normalized<'a>(
    arguments: &'a [Datum],
    aggregate: &'a Aggregate,
) -> impl Iterator<Item = SqlResult<Datum>> {
    let typed = arguments.iter().zip(&aggregate.arguments).enumerate();
    typed.map(|(position, (value, argument))| match aggregate.distinct_formats.get(position) {
        Some(Some(format)) => format.keyed(value),
        _ => Ok(normalize(value.clone(), expression_type(argument).oid)),
    })
}

/// The keys by which spilled inputs are sorted: the aggregate's ORDER BY keys, followed by its
/// arguments if it has DISTINCT.
fn run_keys(aggregate: &Aggregate) -> impl Iterator<Item = SortKey> {
    let arguments = aggregate.arguments.iter().filter(|_| aggregate.distinct).cloned();
    let ascending = |expression| SortKey { expression, descending: false, nulls_first: false };
    aggregate.order_by.iter().cloned().chain(arguments.map(ascending))
}

fn run_order(aggregate: &Aggregate) -> SortOrder {
    SortOrder::over_keys(&run_keys(aggregate).collect::<Vec<_>>())
}
