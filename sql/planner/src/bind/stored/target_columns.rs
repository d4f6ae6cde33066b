//! Builds the stored form of the columns, and parts of columns, that a statement assigns.

use catalog::bound::Reference;
use catalog::bound::tree::{Step, Subscript};
use catalog::{AttributeNumber, Column, Relation};
use functions::type_catalog::{base_type, element_type};
use syntax::ast::{self, IndirectionStep};
use types::{SqlResult, SqlType, oid};

use super::expressions::{build_expr_as, build_optional, build_resolved};
use super::{Builder, unstorable};
use crate::bind::coerce::composite_fields;

pub(super) struct Target {
    number: AttributeNumber,
    path: Vec<Step>,
    /// The type of the part that is assigned.
    pub ty: SqlType,
}

impl Target {
    pub fn whole(column: &Column) -> Target {
        let ty = SqlType::with_modifier(column.type_oid, column.modifier);
        Target { number: column.number, path: Vec::new(), ty }
    }
}

pub(super) fn build_target(
    builder: &mut Builder<'_>,
    table: &Relation,
    written: &ast::TargetColumn,
) -> SqlResult<Target> {
    let invalid = || unstorable("this target column");
    let mut target = Target::whole(table.column(&written.name).ok_or_else(invalid)?);
    let is_field = |step: &IndirectionStep| matches!(step, IndirectionStep::Field { .. });
    for steps in written.indirection.chunk_by(|left, right| !is_field(left) && !is_field(right)) {
        let container = base_type(builder.context.catalog, target.ty.oid);
        if let [IndirectionStep::Field { name, .. }] = steps {
            let fields = composite_fields(builder.binder.catalog, container).unwrap_or_default();
            target.ty = fields.iter().find(|field| field.0 == *name).ok_or_else(invalid)?.1;
            target.path.push(Step::Field(builder.read_field(container, name)));
            continue;
        }
        let subscripts =
            builder.each(steps, |builder, step| build_subscript(builder, container, step))?;
        let is_slice = subscripts.iter().any(|one| matches!(one, Subscript::Slice(..)));
        let part = match container {
            oid::HSTORE => oid::TEXT,
            _ if is_slice || container == oid::JSONB => container,
            _ => element_type(builder.context.catalog, container),
        };
        target.ty = SqlType::with_modifier(part, target.ty.modifier);
        target.path.extend(subscripts.into_iter().map(Step::Subscript));
    }
    Ok(target)
}

fn build_subscript(
    builder: &mut Builder<'_>,
    container: types::Oid,
    step: &IndirectionStep,
) -> SqlResult<Subscript> {
    Ok(match step {
        IndirectionStep::Index(key) if matches!(container, oid::HSTORE | oid::JSONB) => {
            Subscript::Index(build_resolved(builder, key)?.node)
        }
        IndirectionStep::Index(index) => {
            Subscript::Index(build_expr_as(builder, index, oid::INT4)?)
        }
        IndirectionStep::Slice { lower, upper } => Subscript::Slice(
            build_optional(builder, lower.as_ref(), oid::INT4)?,
            build_optional(builder, upper.as_ref(), oid::INT4)?,
        ),
        IndirectionStep::Field { .. } | IndirectionStep::Star { .. } => {
            return Err(unstorable("this target column"));
        }
    })
}

/// Records the next target columns of the statement, and returns their numbers. The calls must be
/// in the order in which the columns are written.
pub(super) fn record_targets(
    builder: &mut Builder<'_>,
    table: &Relation,
    targets: &[Target],
) -> Vec<AttributeNumber> {
    builder.references.extend(targets.iter().map(|one| Reference::Column(table.oid, one.number)));
    builder.details.paths.extend(targets.iter().map(|target| target.path.clone()));
    targets.iter().map(|target| target.number).collect()
}
