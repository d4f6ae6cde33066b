//! Constraint violation errors, with PostgreSQL's messages.

use catalog::{Index, IndexKey, Relation};
use functions::{EvalContext, input_output};
use planner::plan::{CheckedRow, PolicyCheck, Target};
use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

/// Values in messages are truncated to this many bytes.
const SHOWN_VALUE_BYTES: usize = 64;

/// Sets the schema and table fields of an error.
pub fn name_table(error: &mut SqlError, session: &dyn EvalContext, relation: &Relation) {
    let fields = error.fields_mut();
    fields.schema = session.object_name(oid::REGNAMESPACE, relation.schema);
    fields.table = Some(relation.name.clone());
}

pub fn value_text(session: &dyn EvalContext, type_oid: Oid, value: &Datum) -> SqlResult<String> {
    if value.is_null() {
        return Ok("null".to_owned());
    }
    input_output::output(session, type_oid, value)
}

/// Adds the detail `Failing row contains (1, null).` If the user may read only some columns, the
/// detail lists those, as in `(a) = (1)`. If the user may read none, there is no detail.
pub fn with_row(
    error: SqlError,
    session: &dyn EvalContext,
    target: &Target,
    row: &[Datum],
) -> SqlResult<SqlError> {
    let relation = &target.relation;
    let readable = |number| session.may_read(relation.oid, number);
    let all = relation.live_columns().all(|column| readable(column.number));
    let mut texts = Vec::with_capacity(row.len());
    let mut names = Vec::new();
    for (column, value) in relation.columns.iter().zip(row) {
        if column.dropped || !all && !readable(column.number) {
            continue;
        }
        names.push(column.name.as_str());
        let mut text = value_text(session, column.type_oid, value)?;
        if text.len() > SHOWN_VALUE_BYTES {
            let cut = (0..=SHOWN_VALUE_BYTES)
                .rev()
                .find(|&place| text.is_char_boundary(place))
                .unwrap_or(0);
            text.truncate(cut);
            text.push_str("...");
        }
        texts.push(text);
    }
    Ok(match all {
        true => error.detail(format!("Failing row contains ({}).", texts.join(", "))),
        false if names.is_empty() => error,
        false => error.detail(format!(
            "Failing row contains ({}) = ({}).",
            names.join(", "),
            texts.join(", ")
        )),
    })
}

/// The error for a row that violates a row-level security policy.
pub fn policy(session: &dyn EvalContext, relation: &Relation, check: &PolicyCheck) -> SqlError {
    let (row, part) = match check.row {
        CheckedRow::Inserted | CheckedRow::Updated => ("new", ""),
        CheckedRow::Conflicting => ("new", " (USING expression)"),
        CheckedRow::MergeUpdated | CheckedRow::MergeDeleted => ("target", " (USING expression)"),
    };
    let named = check.policy.as_ref().map_or_else(String::new, |name| format!(" \"{name}\""));
    let mut error = SqlError::new(
        sqlstate::INSUFFICIENT_PRIVILEGE,
        format!(
            "{row} row violates row-level security policy{named}{part} for table \"{}\"",
            relation.name
        ),
    );
    name_table(&mut error, session, relation);
    error
}

pub fn not_null(
    session: &dyn EvalContext,
    target: &Target,
    position: usize,
    row: &[Datum],
) -> SqlResult<SqlError> {
    let relation = &target.relation;
    let column = relation.columns.get(position).map_or("", |column| column.name.as_str());
    let error = SqlError::new(
        sqlstate::NOT_NULL_VIOLATION,
        format!(
            "null value in column \"{column}\" of relation \"{}\" violates not-null constraint",
            relation.name
        ),
    )
    .column(column);
    let mut error = with_row(error, session, target, row)?;
    name_table(&mut error, session, relation);
    Ok(error)
}

pub fn check(
    session: &dyn EvalContext,
    target: &Target,
    constraint: &str,
    row: &[Datum],
) -> SqlResult<SqlError> {
    let relation = &target.relation;
    let error = SqlError::new(
        sqlstate::CHECK_VIOLATION,
        format!(
            "new row for relation \"{}\" violates check constraint \"{constraint}\"",
            relation.name
        ),
    )
    .constraint(constraint);
    let mut error = with_row(error, session, target, row)?;
    name_table(&mut error, session, relation);
    Ok(error)
}

/// The error for a row that violates the bounds of its partition.
pub fn partition(session: &dyn EvalContext, target: &Target, row: &[Datum]) -> SqlResult<SqlError> {
    let relation = &target.relation;
    let error = SqlError::new(
        sqlstate::CHECK_VIOLATION,
        format!("new row for relation \"{}\" violates partition constraint", relation.name),
    );
    let mut error = with_row(error, session, target, row)?;
    name_table(&mut error, session, relation);
    Ok(error)
}

pub use catalog::bound::key_label as key_expression;

/// The unique violation, with the detail `Key (a, b)=(1, 2) already exists.`
pub fn duplicate(
    session: &dyn EvalContext,
    relation: &Relation,
    index: &Index,
    values: &[Datum],
) -> SqlResult<SqlError> {
    let mut names = Vec::with_capacity(values.len());
    let mut texts = Vec::with_capacity(values.len());
    for (column, value) in index.columns.iter().zip(values) {
        let (name, type_oid) = match &column.key {
            IndexKey::Column(number) => match relation.column_by_number(*number) {
                Some(column) => (column.name.clone(), column.type_oid),
                None => (String::new(), 0),
            },
            IndexKey::Expression { sql, type_oid, .. } => (key_expression(sql), *type_oid),
        };
        names.push(name);
        texts.push(value_text(session, type_oid, value)?);
    }
    // The key is shown only if the user may read its columns. An index expression may use any
    // column, so it requires access to all of them.
    let is_shown = index.columns.iter().all(|column| match &column.key {
        IndexKey::Column(number) => session.may_read(relation.oid, *number),
        IndexKey::Expression { .. } => {
            relation.live_columns().all(|column| session.may_read(relation.oid, column.number))
        }
    });
    let mut error = SqlError::new(
        sqlstate::UNIQUE_VIOLATION,
        format!("duplicate key value violates unique constraint \"{}\"", index.name),
    )
    .constraint(index.name.as_str());
    if is_shown && !values.is_empty() {
        let (names, texts) = (names.join(", "), texts.join(", "));
        error = error.detail(format!("Key ({names})=({texts}) already exists."));
    }
    name_table(&mut error, session, relation);
    Ok(error)
}

/// Formats the given columns as `Key (a)=(1)`, or as `Key` if the user may not read them.
pub fn key_text(
    session: &dyn EvalContext,
    relation: &Relation,
    columns: &[usize],
    values: &[Datum],
) -> SqlResult<String> {
    let mut names = Vec::with_capacity(columns.len());
    let mut texts = Vec::with_capacity(columns.len());
    for (&position, value) in columns.iter().zip(values) {
        let Some(column) = relation.columns.get(position) else {
            continue;
        };
        if !session.may_read(relation.oid, column.number) {
            return Ok("Key".to_owned());
        }
        names.push(column.name.as_str());
        texts.push(value_text(session, column.type_oid, value)?);
    }
    Ok(format!("Key ({})=({})", names.join(", "), texts.join(", ")))
}
