//! Functions of the `ltree` extension.

use limits::Checked;
use types::ltree::{self, PathQuery, TextQuery, is_ancestor, labels};
use types::{Datum, SqlError, SqlResult, sqlstate};

use super::arguments::{int4, invalid_parameter, scalar_functions, wrong_kind};
use crate::context::EvalContext;

fn string(value: &Datum) -> SqlResult<&str> {
    match value {
        Datum::Ltree(text) | Datum::Text(text) => Ok(text),
        other => Err(wrong_kind("ltree", other)),
    }
}

fn levels(value: &Datum) -> SqlResult<Vec<&str>> {
    Ok(labels(string(value)?).collect())
}

fn parsed(text: &str) -> SqlResult<Datum> {
    ltree::validate(text).map(|()| Datum::Ltree(text.into()))
}

/// Returns the elements of `value` if it is an array, and otherwise `value` itself as the only
/// element.
fn members(value: &Datum) -> SqlResult<&[Datum]> {
    match value {
        Datum::Array(array) if array.dimensions.len() > 1 => {
            Err(SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, "array must be one-dimensional"))
        }
        Datum::Array(array) if array.elements.iter().any(Datum::is_null) => {
            Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"))
        }
        Datum::Array(array) => Ok(&array.elements),
        single => Ok(std::slice::from_ref(single)),
    }
}

type Test = fn(&str, &str) -> SqlResult<bool>;
const ANCESTOR: Test = |path, other| Ok(is_ancestor(path, other));
const DESCENDANT: Test = |path, other| Ok(is_ancestor(other, path));
const LQUERY: Test = |path, query| Ok(PathQuery::parse(query)?.matches(path));
const LTXTQUERY: Test = |path, query| Ok(TextQuery::parse(query)?.matches(path));

/// Returns the first `ltree` path in `paths` that passes `test` when paired with some element of
/// `others`. Returns NULL if there is none.
fn first(paths: &Datum, others: &Datum, test: Test) -> SqlResult<Datum> {
    let others = members(others)?;
    for path in members(paths)? {
        for other in others.iter().checked() {
            if test(string(path)?, string(other)?)? {
                return Ok(path.clone());
            }
        }
    }
    Ok(Datum::Null)
}

fn any(paths: &Datum, others: &Datum, test: Test) -> SqlResult<Datum> {
    Ok(Datum::Bool(!first(paths, others, test)?.is_null()))
}

fn part(levels: &[&str], start: i64, end: i64) -> SqlResult<Datum> {
    if start < 0 || start >= levels.len() as i64 || start > end {
        return Err(invalid_parameter("invalid positions"));
    }
    Ok(Datum::Ltree(levels[start as usize..levels.len().min(end as usize)].join(".").into()))
}

scalar_functions! {
    has_ancestor(a) => any(&a[0], &a[1], ANCESTOR)?;
    has_descendant(a) => any(&a[0], &a[1], DESCENDANT)?;
    matches_lquery(a) => any(&a[0], &a[1], LQUERY)?;
    lquery_matches(a) => any(&a[1], &a[0], LQUERY)?;
    matches_ltxtquery(a) => any(&a[0], &a[1], LTXTQUERY)?;
    ltxtquery_matches(a) => any(&a[1], &a[0], LTXTQUERY)?;
    first_ancestor(a) => first(&a[0], &a[1], ANCESTOR)?;
    first_descendant(a) => first(&a[0], &a[1], DESCENDANT)?;
    first_lquery(a) => first(&a[0], &a[1], LQUERY)?;
    first_ltxtquery(a) => first(&a[0], &a[1], LTXTQUERY)?;
    nlevel(a) => Datum::Int4(labels(string(&a[0])?).count() as i32);
    to_text(a) => Datum::text(string(&a[0])?);
    from_text(a) => parsed(string(&a[0])?)?;
    subltree(a) => part(&levels(&a[0])?, int4(a, 1)?.into(), int4(a, 2)?.into())?;
    concat(a) => match (string(&a[0])?, string(&a[1])?) {
        ("", only) | (only, "") => parsed(only)?,
        (left, right) => parsed(&format!("{left}.{right}"))?,
    };
}

/// `subpath(ltree, offset [, length])`. A negative offset counts from the end of the path. A
/// negative length omits that many labels from the end.
pub(crate) fn subpath(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let levels = levels(&arguments[0])?;
    let count = levels.len() as i64;
    let from_end = |offset: i64| if offset < 0 { offset + count } else { offset };
    // A negative offset counts from the end. If the result is still negative, PostgreSQL 16 adds
    // the label count a second time, and so does this code.
    let start = from_end(from_end(int4(arguments, 1)?.into()));
    let length = if arguments.len() > 2 { int4(arguments, 2)?.into() } else { count };
    part(&levels, start, length + if length < 0 { count } else { start })
}

pub(crate) fn index(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (path, wanted) = (levels(&arguments[0])?, levels(&arguments[1])?);
    let offset = if arguments.len() > 2 { int4(arguments, 2)? } else { 0 };
    let start = usize::try_from(offset)
        .unwrap_or_else(|_| path.len().saturating_sub(offset.unsigned_abs() as usize));
    let found = (start..path.len())
        .checked()
        .find(|at| !wanted.is_empty() && path[*at..].starts_with(&wanted));
    Ok(Datum::Int4(found.map_or(-1, |at| at as i32)))
}

/// The longest path that is a proper ancestor of all arguments.
pub(crate) fn lca(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let paths = if let [only] = arguments { members(only)? } else { arguments };
    let mut common: Option<Vec<&str>> = None;
    for path in paths.iter().checked() {
        let mut parent = levels(path)?;
        if parent.pop().is_none() {
            return Ok(Datum::Null);
        }
        if let Some(common) = &common {
            parent.truncate(
                common.iter().zip(&parent).take_while(|(left, right)| left == right).count(),
            );
        }
        common = Some(parent);
    }
    Ok(common.map_or(Datum::Null, |common| Datum::Ltree(common.join(".").into())))
}
