//! Translates a scan, and the operator above it, into a program.

use bytes::Bytes;
use encoding::KeyColumn;
use functions::{FunctionBody, FunctionRef};
use planner::expression::{Aggregate, Expr, SortKey};
use planner::plan::{AggregateNode, Operator, Plan, Scan, ScanColumn};
use protocol::pushdown::Pushdown;
use serde::{Deserialize, Serialize};
use types::Oid;

use super::expression::{Portable, built_in, write_value};
use crate::context::Context;
use crate::inspect::is_infallible;
use crate::operators::aggregate_call::AggregateCall;
use crate::rows::{KeyEncoder, RowCodec};

/// A holder of another release declines a program, because its functions may give other results.
/// So the format of programs need not stay readable.
const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// A larger program, which every request would repeat, is not sent.
const PROGRAM_BYTES_MAX: usize = 256 << 10;
/// The most rows that a holder selects for ORDER BY with LIMIT.
const TOP_ROWS_MAX: usize = 10_000;

#[derive(Serialize, Deserialize)]
pub struct Program {
    /// The columns of the scan.
    pub(super) columns: Vec<Source>,
    /// The type, `descending` and `nulls_first` of the key columns of the index and of the table.
    keys: [Vec<(Oid, bool, bool)>; 2],
    /// Evaluated in order, until one is not true.
    pub(super) conditions: Vec<Portable>,
    /// Whether the other columns of a returned row are set to NULL.
    pub(super) trims: bool,
    pub(super) reduction: Option<Reduction>,
}

/// Where a column of the scan is stored.
#[derive(Serialize, Deserialize)]
pub(super) enum Source {
    /// `missing` is the encoded value for rows that are older than the column.
    Attribute {
        position: usize,
        type_oid: Oid,
        missing: Vec<u8>,
    },
    RowKey,
    /// A position in the key of an index entry.
    IndexKey(usize),
    /// A position in the primary key that an index entry points to.
    PrimaryKey(usize),
    Included {
        position: usize,
        type_oid: Oid,
    },
    /// A system column that only the reader can compute.
    Unavailable,
}

/// The work of the operators between a scan and an aggregation or a sort, including that one.
#[derive(Clone, Serialize, Deserialize)]
pub struct Reduction {
    pub(super) stages: Vec<Stage>,
    /// Evaluated on the rows of the last stage. The first `keys` are compared, and the others are the
    /// inputs of aggregates.
    pub(super) values: Vec<Portable>,
    pub(super) keys: usize,
    pub(super) kind: Kind,
    /// The addresses of the plan nodes of the scan and of each stage, for EXPLAIN ANALYZE.
    #[serde(skip)]
    pub(super) nodes: Vec<usize>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Stage {
    Filter(Portable),
    Project(Vec<Portable>),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Kind {
    /// `order` has `descending` and `nulls_first` for each key.
    Top {
        order: Vec<(bool, bool)>,
        count: usize,
        with_ties: bool,
    },
    Distinct,
    Groups {
        sets: Vec<Vec<usize>>,
        calls: Vec<PartialCall>,
    },
}

/// An aggregate. Its inputs are the value of its FILTER, if it has one, and then its arguments.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PartialCall {
    pub function: Oid,
    pub has_filter: bool,
    pub arguments: usize,
    pub argument_types: Vec<Oid>,
}

impl PartialCall {
    fn of(aggregate: &Aggregate) -> Option<PartialCall> {
        let known = built_in(aggregate.function.oid)?;
        let FunctionBody::Aggregate(definition) = known.body else { return None };
        let is_known = FunctionRef::BuiltIn(known) == aggregate.function
            && std::ptr::eq(definition, aggregate.definition);
        (is_known && AggregateCall::new(aggregate).state().is_some()).then(|| PartialCall {
            function: known.oid,
            has_filter: aggregate.filter.is_some(),
            arguments: aggregate.arguments.len(),
            argument_types: aggregate.argument_types.clone(),
        })
    }
}

impl Reduction {
    /// Returns `None` unless only filters and projections lie between `input` and a scan.
    fn over<'a>(
        input: &Plan,
        values: impl IntoIterator<Item = &'a Expr>,
        keys: usize,
        kind: Kind,
        context: &Context,
    ) -> Option<Reduction> {
        let (mut plan, mut stages, mut nodes) = (input, Vec::new(), Vec::new());
        loop {
            nodes.insert(0, std::ptr::from_ref(plan) as usize);
            let (stage, below) = match &plan.operator {
                Operator::Scan(scan) if scan.limit.is_none() && scan.nearest.is_none() => break,
                Operator::Filter { input, condition, one_time: false, .. } => {
                    (Stage::Filter(Portable::of(condition, context)?), input)
                }
                Operator::Project { input, expressions } => {
                    (Stage::Project(Portable::all(expressions, context)?), input)
                }
                // Any other operator keeps the reduction on this node, which is always right.
                _ => return None,
            };
            stages.insert(0, stage);
            plan = below;
        }
        Some(Reduction { stages, values: Portable::all(values, context)?, keys, kind, nodes })
    }

    /// Keeps the rows that may be among the first `count` in the order of `keys`.
    pub fn top(
        input: &Plan,
        keys: &[SortKey],
        (count, with_ties): (usize, bool),
        context: &Context,
    ) -> Option<Reduction> {
        if !(1..=TOP_ROWS_MAX).contains(&count) {
            return None;
        }
        let order = keys.iter().map(|key| (key.descending, key.nulls_first)).collect();
        let (values, kind) =
            (keys.iter().map(|key| &key.expression), Kind::Top { order, count, with_ties });
        Reduction::over(input, values, keys.len(), kind, context)
    }

    /// Turns rows into partial groups.
    pub fn groups(node: &AggregateNode, context: &Context) -> Option<Reduction> {
        let calls = node.aggregates.iter().map(PartialCall::of).collect::<Option<_>>()?;
        let inputs = node.aggregates.iter().flat_map(|one| one.filter.iter().chain(&one.arguments));
        let (values, kind) =
            (node.keys.iter().chain(inputs), Kind::Groups { sets: node.sets.clone(), calls });
        Reduction::over(&node.input, values, node.keys.len(), kind, context)
    }

    /// Drops the rows of `input` that repeat an earlier one.
    pub fn distinct_rows(input: &Plan, context: &Context) -> Option<Reduction> {
        let columns = input.columns.iter().enumerate();
        let values: Vec<Expr> =
            columns.map(|(index, one)| Expr::Column { index, ty: one.ty }).collect();
        Reduction::over(input, &values, values.len(), Kind::Distinct, context)
    }

    /// Drops the rows that repeat the inputs of an earlier one, if every aggregate has DISTINCT.
    pub fn distinct(node: &AggregateNode, context: &Context) -> Option<Reduction> {
        if !node.aggregates.iter().all(|one| one.distinct && one.order_by.is_empty()) {
            return None;
        }
        let inputs = node.aggregates.iter().flat_map(|one| one.filter.iter().chain(&one.arguments));
        let values: Vec<&Expr> = node.keys.iter().chain(inputs).collect();
        let keys = values.len();
        Reduction::over(&node.input, values, keys, Kind::Distinct, context)
    }
}

impl Source {
    fn of_row(column: ScanColumn, codec: &RowCodec) -> Option<Source> {
        Some(match column {
            ScanColumn::Attribute(position) => {
                let mut missing = Vec::new();
                write_value(codec.missing(position)?, &mut missing)?;
                Source::Attribute { position, type_oid: *codec.types().get(position)?, missing }
            }
            ScanColumn::RowKey => Source::RowKey,
            ScanColumn::TableOid | ScanColumn::Xmin | ScanColumn::Xmax => Source::Unavailable,
        })
    }

    /// Follows [`RowCodec::entry_column`].
    fn of_entry(column: ScanColumn, index: usize, codec: &RowCodec) -> Option<Source> {
        let ScanColumn::Attribute(attribute) = column else { return Some(Source::Unavailable) };
        let index = codec.index(index).ok()?;
        if let Some(position) = index.include.iter().position(|included| *included == attribute) {
            return Some(Source::Included { position, type_oid: *codec.types().get(attribute)? });
        }
        let among = |all: &[Option<usize>]| all.iter().position(|one| *one == Some(attribute));
        match among(&index.attributes) {
            Some(position) => Some(Source::IndexKey(position)),
            None => among(&codec.primary()?.attributes).map(Source::PrimaryKey),
        }
    }
}

impl Program {
    /// `index` is the secondary index of an index-only scan. `conditions` are the parts of the scan's
    /// filter, in the order in which this node evaluates them. Returns `None` if the holders would
    /// have nothing to do.
    pub fn compile(
        scan: &Scan,
        (codec, index): (&RowCodec, Option<usize>),
        conditions: &[&Expr],
        mut reduction: Option<&Reduction>,
        context: &Context,
    ) -> Option<Pushdown> {
        let source = |column: &ScanColumn| match index {
            None => Source::of_row(*column, codec),
            Some(index) => Source::of_entry(*column, index, codec),
        };
        let columns: Vec<Source> = scan.columns.iter().map(source).collect::<Option<_>>()?;
        let mut sent = Vec::new();
        for condition in conditions {
            let portable = Portable::of(condition, context);
            let is_left_out = portable.is_none();
            sent.extend(portable);
            reduction = reduction.filter(|_| !is_left_out);
            // A later condition must not remove a row on which this one fails or has an effect.
            if is_left_out && !is_infallible(condition) {
                break;
            }
        }
        let is_available = !columns.iter().any(|column| matches!(column, Source::Unavailable));
        let reduction = reduction.filter(|_| is_available).cloned();
        let is_read = |position| scan.columns.contains(&ScanColumn::Attribute(position));
        let trims = index.is_none() && is_available && !(0..codec.types().len()).all(is_read);
        let reduces = reduction.is_some();
        if sent.is_empty() && !trims && !reduces {
            return None;
        }
        let layouts = [index.and_then(|index| codec.index(index).ok()), index.and(codec.primary())];
        let keys = layouts.map(|layout| {
            let columns = layout.into_iter().flat_map(|layout| &layout.columns);
            columns
                .map(KeyEncoder::layout)
                .map(|one| (one.type_oid, one.descending, one.nulls_first))
                .collect()
        });
        let program = Program { columns, keys, conditions: sent, trims, reduction };
        let program = postcard::to_vec(&(RELEASE, program)).ok()?;
        (program.len() <= PROGRAM_BYTES_MAX).then(|| Pushdown {
            program: Bytes::from(program),
            reduces,
            skipped: Vec::new(),
            expected_rows: None,
            removed: Default::default(),
            then_reads: None,
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Program> {
        let (release, rest) = postcard::take_from_bytes::<&str>(bytes).ok()?;
        (release == RELEASE).then(|| postcard::from_bytes(rest).ok()).flatten()
    }

    /// The key columns of the index and of the table.
    pub(super) fn key_columns(&self) -> [Vec<KeyColumn>; 2] {
        let column = |&(type_oid, descending, nulls_first): &(Oid, bool, bool)| KeyColumn {
            type_oid,
            descending,
            nulls_first,
        };
        self.keys.each_ref().map(|columns| columns.iter().map(column).collect())
    }
}
