//! Finds indexes whose entries may no longer match their definition.

use std::sync::Arc;

use catalog::bound::{self, IndexBuild, Reference, Site, Stored, Tree};
use catalog::{Catalog, Index, IndexKey, Relation};
use functions::FunctionDef;
use planner::bind::stored::{BoundDefinition, Input};
use types::{Oid, oid};

use crate::DdlEnvironment;
use crate::context::Scope;
use crate::stored::{context_of, immutability};
use crate::table::retype::{contained_types, part_types};

/// An index that may need REINDEX, because evaluating its definition now could give other entries
/// than the stored ones.
pub struct StaleIndex {
    pub table: Oid,
    pub index: String,
    pub reason: String,
}

pub fn stale_indexes(session: &dyn DdlEnvironment) -> Vec<StaleIndex> {
    let scope = Scope::new(session);
    let mut stale = Vec::new();
    for table in session.catalog().relations() {
        for index in &table.indexes {
            let reason = recorded_reindex_reason(table, index)
                .or_else(|| layout_reason(table, index))
                .or_else(|| stale_reason(&scope, table, index))
                .or_else(|| collation_reason(session, table, index));
            stale.extend(reason.map(|reason| StaleIndex {
                table: table.oid,
                index: index.name.clone(),
                reason,
            }));
        }
    }
    stale
}

/// Why the record of an index's build says that it needs REINDEX, if it does.
pub fn recorded_reindex_reason(table: &Relation, index: &Index) -> Option<String> {
    if let Some(format) = index.outdated_format() {
        let (built, current) = (&format.version, functions::collations::VERSION);
        return Some(format!("its sort keys are those of {built}; this node has {current}"));
    }
    let build = table.index_builds.iter().find(|build| build.index == index.oid)?;
    build.reindex_reason(!maps_text(table, index))
}

fn layout_reason(table: &Relation, index: &Index) -> Option<String> {
    table
        .awaits_rebuild(index)
        .then(|| "queries do not use it until a background job has rebuilt it".to_owned())
}

fn expressions<'a>(table: &'a Relation, index: &Index) -> impl Iterator<Item = Stored<'a>> {
    bound::stored_in_relation(table)
        .into_iter()
        .filter(|stored| stored.site == Site::Index(index.oid))
}

/// A reason for REINDEX, if the index ignores a collation that the same expression has in a query.
fn collation_reason(
    session: &dyn DdlEnvironment,
    table: &Arc<Relation>,
    index: &Index,
) -> Option<String> {
    expressions(table, index)
        .any(|stored| planner::ignores_collations(table, stored.text, session))
        .then(|| "it ignores collations in functions and records".to_owned())
}

/// Gives the expressions of an index that is being rebuilt the meaning that they have in a query.
/// Returns whether that changes them.
pub(crate) fn adopt_collations(
    session: &dyn DdlEnvironment,
    table: &Arc<Relation>,
    index: &mut Index,
) -> bool {
    if collation_reason(session, table, index).is_none() {
        return false;
    }
    let keys = index.columns.iter_mut().filter_map(|column| match &mut column.key {
        IndexKey::Expression { sql, .. } => Some(sql),
        IndexKey::Column(_) => None,
    });
    keys.chain(&mut index.predicate).for_each(|text| bound::set_inherits_collations(text, true));
    true
}

/// Whether the entries of an index depend on Unicode data. Sort keys do not count, because
/// each key column records their version.
pub(crate) fn uses_unicode(catalog: &Catalog, table: &Relation, index: &Index) -> bool {
    let has_citext = |ty| part_types(catalog, ty).any(is_citext);
    uses_unicode_if(table, index, |ty| {
        is_citext(ty) || contained_types(catalog, ty).into_iter().any(has_citext)
    })
}

/// As [`uses_unicode`], but assumes that any user-defined type contains `citext`.
pub(crate) fn may_use_unicode(table: &Relation, index: &Index) -> bool {
    uses_unicode_if(table, index, |ty| is_citext(ty) || ty >= oid::FIRST_USER_OID)
}

fn is_citext(ty: types::Oid) -> bool {
    matches!(ty, oid::CITEXT | oid::CITEXT_ARRAY)
}

fn uses_unicode_if(
    table: &Relation,
    index: &Index,
    ignores_case: impl Fn(types::Oid) -> bool,
) -> bool {
    let folds_case = index.columns.iter().any(|part| {
        let ty = match part.key {
            IndexKey::Column(number) => {
                table.column_by_number(number).map_or(0, |one| one.type_oid)
            }
            IndexKey::Expression { type_oid, .. } => type_oid,
        };
        ignores_case(ty)
    });
    !table.is_partitioned() && (folds_case || maps_text(table, index))
}

/// Whether the index has trigrams, or an expression that depends on Unicode data.
fn maps_text(table: &Relation, index: &Index) -> bool {
    let mut classes = index.columns.iter().flat_map(|part| &part.operator_class);
    let mut trees = expressions(table, index).filter_map(|stored| Tree::decode(stored.text));
    classes.any(|class| class.ends_with("trgm_ops")) || trees.any(|tree| tree.uses_unicode)
}

/// Whether an unbound index expression that calls this built-in function may have entries that
/// differ from the function's results.
fn has_changed(function: &FunctionDef) -> bool {
    const NAME_PARTS: [&str; 7] =
        ["regex", "to_ts", "tsquery", "ts_match", "ts_rank_cd", "ts_headline", "jsonb_path"];
    match (&*function.name, &*function.arguments) {
        ("substring", [_, oid::TEXT, ..])
        | ("sqrt" | "gcd" | "lcm", [oid::NUMERIC, ..])
        | ("width_bucket", [oid::FLOAT8, ..])
        | ("cosd" | "tand" | "ts_rewrite", _) => true,
        (name, _) => {
            function.oid < oid::FIRST_USER_OID && NAME_PARTS.iter().any(|part| name.contains(part))
        }
    }
}

/// Returns the reason why an index's entries may not match its definition, or `None` if no reason
/// is found. The function examines only expressions that are stored as plain SQL text. It skips
/// those that are stored as a bound (name-resolved) tree.
pub(crate) fn stale_reason(scope: &Scope<'_>, table: &Relation, index: &Index) -> Option<String> {
    let mut unbound = expressions(table, index)
        .filter(|one| !table.is_partitioned() && !bound::is_bound(one.text));
    unbound.find_map(|stored| {
        match context_of(scope.environment(), &stored, Input::Stored).text(stored.text) {
            Ok(bound) => expression_stale_reason(scope, &bound, index.oid),
            Err(failure) => Some(format!("its expression is invalid: {}", failure.message())),
        }
    })
}

fn expression_stale_reason(
    scope: &Scope<'_>,
    bound: &BoundDefinition,
    index: Oid,
) -> Option<String> {
    if bound.properties.has_ambiguous_constant {
        return Some(
            "a constant was read with each session's TimeZone, DateStyle or IntervalStyle"
                .to_owned(),
        );
    } else if !immutability::is_immutable(scope, bound) {
        return Some("its expression is not immutable; replace the index".to_owned());
    } else if bound.properties.converts_time_zone {
        return Some("some results of AT TIME ZONE have changed since it was built".to_owned());
    } else if bound.properties.uses_ascii_locale {
        return Some("the collation C now changes the case of ASCII letters only".to_owned());
    }
    let operators = scope.catalog().operators();
    let mut operators =
        operators.filter(|one| bound.tree.references.contains(&Reference::Operator(one.oid)));
    if let Some(operator) = operators.find(|operator| operator.oid > index) {
        return Some(format!("operator {} may be newer than the index", operator.name));
    }
    bound.properties.functions.iter().find_map(|function| {
        let name = &*function.name;
        let overloads = scope.catalog().routine(function.oid).map_or(0, |routine| {
            scope.catalog().routines_named(routine.schema, name).len()
                + functions::tables::functions_named(name).len()
        });
        match (overloads > 1, has_changed(function)) {
            (true, _) => Some(format!("another overload of {name} may have computed its entries")),
            (_, true) => Some(format!("some results of {name} have changed since it was built")),
            (false, false) => None,
        }
    })
}

/// Updates `table.index_builds`, which records the Unicode version that each index was built with.
/// An index that this statement builds or rebuilds gets the current version, if it depends on
/// Unicode data. Other indexes keep their record.
pub(crate) fn record_index_builds(scope: &Scope<'_>, table: &mut Relation) {
    let old = scope
        .environment()
        .catalog()
        .relation(table.oid)
        .filter(|old| old.table_id == table.table_id);
    let builds = table.indexes.iter().filter_map(|index| {
        if old
            .and_then(|old| old.index_by_oid(index.oid))
            .is_some_and(|old| old.number == index.number)
        {
            return table.index_builds.iter().find(|build| build.index == index.oid).cloned();
        }
        uses_unicode(scope.catalog(), table, index).then(|| IndexBuild {
            index: index.oid,
            unicode_version: Some(bound::unicode_version()),
            suspicion: None,
        })
    });
    table.index_builds = builds.collect();
}
