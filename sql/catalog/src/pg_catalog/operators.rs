//! `pg_operator`, `pg_cast` and `pg_aggregate`, and the dependencies of their user-defined entries.

use functions::definition::{CastContext, CastMethod, OperatorDef};
use functions::extensions::of_type;
use functions::tables;
use types::{Datum, Oid, Row, oid};

use super::constraints::{
    CAST_CATALOG, NAMESPACE_CATALOG, OPERATOR_CATALOG, PROC_CATALOG, TYPE_CATALOG,
};
use super::dependencies::dependency;
use crate::descriptor::{AggregateParts, MovingParts};
use crate::facts::{self, text};
use crate::operators::Operator;
use crate::scope::{Scope, letter, opt_text};
use crate::snapshot::{BOOTSTRAP_ROLE, PG_CATALOG};

fn operator_row(operator: &OperatorDef) -> Row {
    vec![
        Datum::Oid(operator.oid),
        text(&operator.name),
        Datum::Oid(PG_CATALOG),
        Datum::Oid(BOOTSTRAP_ROLE),
        letter(if operator.left == 0 { 'l' } else { 'b' }),
        Datum::Bool(operator.merges),
        Datum::Bool(operator.hashes),
        Datum::Oid(operator.left),
        Datum::Oid(operator.right),
        Datum::Oid(operator.result),
        Datum::Oid(operator.commutator),
        Datum::Oid(operator.negator),
        Datum::Oid(operator.function),
        Datum::Oid(0),
        Datum::Oid(0),
    ]
}

fn user_defined_operator_row(operator: &Operator) -> Row {
    let mut row = operator_row(&crate::operators::definition(operator));
    row[2] = Datum::Oid(operator.schema);
    row[3] = Datum::Oid(operator.owner);
    row[13] = Datum::Oid(operator.restrict);
    row[14] = Datum::Oid(operator.join);
    row
}

pub fn pg_operator(scope: &Scope<'_>) -> Vec<Row> {
    let user_defined = |wanted: Option<Oid>| {
        let operators = scope.catalog.operators();
        operators.filter(move |known| wanted.is_none_or(|wanted| known.oid == wanted))
    };
    let wanted = scope.equal_oid("oid");
    let mut rows: Vec<Row> = match wanted {
        Some(wanted) => tables::operator(wanted).map(operator_row).into_iter().collect(),
        None => tables::all_operators().map(operator_row).collect(),
    };
    rows.extend(user_defined(wanted).map(|operator| user_defined_operator_row(operator)));
    rows
}

/// The rows of `pg_cast` for the casts of the created extensions. Their OIDs are below those of
/// user-defined objects, so pg_dump omits them.
fn extension_casts(scope: &Scope<'_>) -> Vec<Row> {
    const FIRST_OID: Oid = 16_100;
    let extensions = |source, target| of_type(source).into_iter().chain(of_type(target));
    let mut casts: Vec<_> = tables::all_casts()
        .filter(|cast| extensions(cast.source, cast.target).next().is_some())
        .collect();
    casts.sort_by_key(|cast| (cast.source, cast.target));
    let is_created = |name| scope.catalog.extensions().any(|known| known.name == name);
    let shown = (FIRST_OID..).zip(casts);
    let shown = shown.filter(|(_, cast)| extensions(cast.source, cast.target).all(is_created));
    let rows = shown.map(|(number, cast)| {
        let context = match cast.context {
            CastContext::Implicit => 'i',
            CastContext::Assignment => 'a',
            CastContext::Explicit => 'e',
        };
        let method = match cast.method {
            CastMethod::Binary => 'b',
            CastMethod::InputOutput => 'i',
            CastMethod::Function(_) | CastMethod::UserDefined(_) => 'f',
        };
        let oids = [number, cast.source, cast.target, cast.function].map(Datum::Oid);
        oids.into_iter().chain([letter(context), letter(method)]).collect()
    });
    rows.collect()
}

/// The rows of `pg_cast`: PostgreSQL's rows for the built-in casts that Quorate implements, and a
/// row for each cast of an extension or a user.
pub fn pg_cast(scope: &Scope<'_>) -> Vec<Row> {
    let exists = |row: &&Row| match row.get(1..3) {
        Some([Datum::Oid(source), Datum::Oid(target)]) => tables::cast(*source, *target).is_some(),
        _ => false,
    };
    let user_defined = scope.catalog.casts().map(|cast| {
        vec![
            Datum::Oid(cast.oid),
            Datum::Oid(cast.source),
            Datum::Oid(cast.target),
            Datum::Oid(cast.function),
            letter(cast.context),
            letter(cast.method),
        ]
    });
    let built_in = facts::rows("pg_cast").iter().filter(exists).cloned();
    built_in.chain(extension_casts(scope)).chain(user_defined).collect()
}

fn aggregate_row(aggregate: Oid, parts: &AggregateParts) -> Row {
    let none = MovingParts { finish_modify: 'r', ..MovingParts::default() };
    let moving = parts.moving.as_ref().unwrap_or(&none);
    vec![
        Datum::Oid(aggregate),
        letter(if parts.direct.is_some() { 'o' } else { 'n' }),
        Datum::Int2(parts.direct.map_or(0, |direct| direct as i16)),
        Datum::Oid(parts.transition),
        Datum::Oid(parts.finish),
        Datum::Oid(parts.combine),
        Datum::Oid(parts.serialize),
        Datum::Oid(parts.deserialize),
        Datum::Oid(moving.transition),
        Datum::Oid(moving.inverse),
        Datum::Oid(moving.finish),
        Datum::Bool(parts.finish_extra),
        Datum::Bool(moving.finish_extra),
        letter(parts.finish_modify),
        letter(moving.finish_modify),
        Datum::Oid(parts.sort_operator),
        Datum::Oid(parts.state),
        Datum::Int4(parts.state_bytes),
        Datum::Oid(moving.state),
        Datum::Int4(moving.state_bytes),
        opt_text(parts.initial.as_deref()),
        opt_text(moving.initial.as_deref()),
    ]
}

/// The rows of `pg_aggregate`: PostgreSQL's rows for the built-in aggregates that Quorate
/// implements, and a row for each user-defined aggregate.
pub fn pg_aggregate(scope: &Scope<'_>) -> Vec<Row> {
    let exists = |row: &&Row| match row.first() {
        Some(Datum::Oid(function)) => tables::function(*function).is_some(),
        _ => false,
    };
    let user_defined = scope
        .catalog
        .routines()
        .filter_map(|routine| Some(aggregate_row(routine.oid, routine.aggregate.as_deref()?)));
    facts::rows("pg_aggregate").iter().filter(exists).cloned().chain(user_defined).collect()
}

/// The `pg_depend` rows of user-defined operators, casts and aggregates.
pub(super) fn dependencies(scope: &Scope<'_>, rows: &mut Vec<Row>) {
    let mut needs = |object: (Oid, Oid, i32), on: &[(Oid, Oid)]| {
        for (class, on) in on.iter().filter(|(_, on)| *on >= oid::FIRST_USER_OID) {
            rows.push(dependency(object, (*class, *on, 0), 'n'));
        }
    };
    for known in scope.catalog.operators() {
        let mut on: Vec<_> =
            [known.left, known.right, known.result].map(|ty| (TYPE_CATALOG, ty)).into();
        on.extend([(PROC_CATALOG, known.function), (NAMESPACE_CATALOG, known.schema)]);
        needs((OPERATOR_CATALOG, known.oid, 0), &on);
    }
    for cast in scope.catalog.casts() {
        let on = [
            (TYPE_CATALOG, cast.source),
            (TYPE_CATALOG, cast.target),
            (PROC_CATALOG, cast.function),
        ];
        needs((CAST_CATALOG, cast.oid, 0), &on);
    }
    for routine in scope.routines() {
        if let Some(parts) = &routine.aggregate {
            let on: Vec<_> = parts.functions().map(|function| (PROC_CATALOG, function)).collect();
            needs((PROC_CATALOG, routine.oid, 0), &on);
        }
    }
}
