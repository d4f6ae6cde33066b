//! Checks stored values against the validated constraints of their domains. This includes values
//! inside arrays, composites and ranges.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use catalog::user_values::{composite_fields, range_element};
use catalog::{Generated, UserType, UserTypeKind, quote_identifier};
use functions::collations::bounds;
use functions::type_catalog::element_type;
use planner::bind::coerce::bind_domain_condition;
use planner::expression::Expr;
use query_processor::inspection::StatementEnvironment;
use query_processor::inspection::expressions;
use types::{Datum, Oid, Row, SqlResult, SqlType, oid};

use crate::constraints::FIX_ROWS;
use crate::table::Table;
use crate::{ProblemKind, Reporter, qualified};

/// Checks the values of one table against the constraints of their domains.
#[derive(Default)]
pub struct DomainCheck {
    /// A cache of bound domain constraints. The key includes the constraint's text, because
    /// `DomainCheck` reads at several snapshots, and DDL may change a constraint between two of
    /// them.
    bound: HashMap<(Oid, String), Expr>,
}

/// The domain constraints that one value fails. Each entry maps the constraint's name, as the
/// report shows it, to the kind of violation. The entry holds an error instead if the constraint
/// could not be evaluated.
type Failures = HashMap<String, SqlResult<ProblemKind>>;

impl DomainCheck {
    pub fn check_row(
        &mut self,
        table: &Table<'_>,
        row: &Row,
        reporter: &mut Reporter,
    ) -> SqlResult<()> {
        let columns = table.target.relation.columns.iter().zip(row);
        for (column, value) in
            columns.filter(|(column, _)| !column.dropped && column.generated != Generated::Virtual)
        {
            let mut failures = Failures::new();
            self.visit(table.environment, column.type_oid, value, &mut failures);
            for (constraint, failure) in failures {
                let object = format!(
                    "{constraint} in column {}.{}",
                    table.name,
                    quote_identifier(&column.name)
                );
                match failure {
                    Ok(kind) => {
                        reporter.violation(&object, kind, FIX_ROWS, &table.describe_row(row))
                    }
                    Err(error) => {
                        reporter.expression_error(&object, &table.describe_row(row), error)?
                    }
                }
            }
        }
        Ok(())
    }

    fn visit(
        &mut self,
        environment: &StatementEnvironment,
        ty: Oid,
        value: &Datum,
        failures: &mut Failures,
    ) {
        if ty < oid::FIRST_USER_OID {
            return;
        }
        limits::check();
        let catalog = &*environment.catalog;
        if let Some(domain) = catalog.user_type(ty)
            && let UserTypeKind::Domain { base, .. } = domain.kind
        {
            self.check_value(environment, domain, value, failures);
            return self.visit(environment, base, value, failures);
        }
        let mut visit = |ty: Oid, part: &Datum| self.visit(environment, ty, part, failures);
        let ranges = match value {
            Datum::Array(array) => {
                let element = element_type(catalog, ty);
                return array.elements.iter().for_each(|item| visit(element, item));
            }
            Datum::Record(values) => {
                let fields = composite_fields(catalog, ty).into_iter().flatten();
                return fields
                    .zip(values.iter())
                    .for_each(|(field, value)| visit(field.1, &value.1));
            }
            Datum::Range(range) => std::slice::from_ref(&**range),
            Datum::Multirange(multirange) => &multirange.ranges,
            _ => return,
        };
        let element = range_element(catalog, ty).unwrap_or_default();
        for range in ranges {
            let stored = range.lower.value.iter().chain(&range.upper.value);
            let values = stored.filter_map(|bound| bounds::value_of(range.element, bound).ok());
            values.for_each(|value| visit(element, &value));
        }
    }

    /// Checks the domain's own constraints, but not those of its base type.
    fn check_value(
        &mut self,
        environment: &StatementEnvironment,
        domain: &UserType,
        value: &Datum,
        failures: &mut Failures,
    ) {
        let UserTypeKind::Domain { base, modifier, not_null, checks, .. } = &domain.kind else {
            return;
        };
        let shown =
            || format!("domain {}", qualified(&environment.catalog, domain.schema, &domain.name));
        if *not_null && value.is_null() {
            failures.insert(shown(), Ok(ProblemKind::NotNullViolation));
        }
        for (name, text) in checks.iter().filter(|check| !domain.unvalidated.contains(&check.0)) {
            let condition = match self.bound.entry((domain.oid, text.clone())) {
                Entry::Occupied(known) => Ok(known.into_mut()),
                Entry::Vacant(free) => bind_domain_condition(
                    environment,
                    SqlType::with_modifier(*base, *modifier),
                    text,
                )
                .map(|bound| free.insert(bound)),
            };
            let result = condition.and_then(|condition| {
                expressions::value(condition, std::slice::from_ref(value), environment)
            });
            if matches!(result, Ok(Datum::Bool(false)) | Err(_)) {
                let object = format!("constraint {} of {}", quote_identifier(name), shown());
                failures.insert(object, result.map(|_| ProblemKind::CheckViolation));
            }
        }
    }
}
