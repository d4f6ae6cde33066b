//! Type coercion: parses untyped literals, infers parameter types and adds casts.

use catalog::bound::Owner;
use functions::type_catalog::{base_type, element_type};
use functions::{CastContext, CastPath, apply_cast, find_cast, input_output};
use types::{Collation, Datum, Oid, SqlResult, SqlType, oid, sqlstate};

use super::collations::{is_collatable, with_derived_collation};
use super::expressions::bind_expr;
use super::key_formats::{collation_of, field_collation, has_language_order};
use super::scope::Clause;
use super::state::{Privileges, TextOrigin};
use super::stored::qualify::{Object, note_name};
use super::{Binder, error};
use crate::expression::{Cast, DomainCheck, Expr};
use crate::walk::type_of;
use crate::{CatalogView, walk};

/// Coerces an expression to `target`. Returns `None` if `context` allows no such cast.
pub(crate) fn try_coerce(
    binder: &mut Binder<'_>,
    expr: Expr,
    target: SqlType,
    context: CastContext,
    location: u32,
) -> SqlResult<Option<Expr>> {
    limits::check();
    let source = type_of(&expr);
    if source.oid == target.oid {
        return Ok(Some(if target.modifier < 0 || target.modifier == source.modifier {
            expr
        } else {
            cast_node(
                binder.catalog,
                &mut binder.privileges,
                expr,
                CastPath::Relabel { target: target.oid },
                target,
                context,
                location,
            )
        }));
    }
    if matches!(target.oid, oid::ANY) || target.oid == 0 {
        return Ok(Some(expr));
    }
    if source.oid == oid::UNKNOWN
        && let Expr::Parameter { number, .. } = expr
    {
        let ty = SqlType::new(base_type(binder.catalog.types(), target.oid));
        let parameter = binder.parameters.infer(number, ty);
        return try_coerce(binder, parameter, target, context, location);
    }
    if let Some(user) = find_domain(binder.catalog, target.oid) {
        return coerce_to_domain(binder, expr, target, user, context, location);
    }
    if let Expr::Constant { value, ty } = &expr
        && ty.oid == oid::UNKNOWN
    {
        return parse_literal(binder, value, target, context, location).map(Some);
    }
    if let Expr::Row { fields, .. } = &expr
        && let Some(types) = composite_fields(binder.catalog, target.oid)
    {
        let fields = fields.clone();
        if types.len() != fields.len() {
            return Err(error(
                sqlstate::CANNOT_COERCE,
                format!("cannot cast type record to {}", display_type(binder.catalog, target.oid)),
                location,
            )
            .detail(if fields.len() < types.len() {
                "Input has too few columns."
            } else {
                "Input has too many columns."
            }));
        }
        let mut cast = Vec::with_capacity(fields.len());
        for (field, ty) in fields.into_iter().zip(types) {
            match try_coerce(binder, field, ty.1, context, location)? {
                Some(field) => cast.push(field),
                None => return Ok(None),
            }
        }
        return Ok(Some(Expr::Row { fields: cast, ty: target }));
    } else if target.oid == oid::RECORD
        && composite_fields(binder.catalog, domain_base(binder.catalog, source).oid).is_some()
    {
        return Ok(Some(expr));
    }
    let Some(path) = find_cast(binder.catalog.types(), source.oid, target.oid, context) else {
        return Ok(None);
    };
    if let CastPath::Function { cast } = &path
        && let Some(function) = functions::tables::function(cast.function)
    {
        binder.check_execute(function)?;
    }
    Ok(Some(cast_node(
        binder.catalog,
        &mut binder.privileges,
        expr,
        path,
        target,
        context,
        location,
    )))
}

fn cast_node(
    catalog: &dyn CatalogView,
    privileges: &mut Privileges,
    operand: Expr,
    path: CastPath,
    ty: SqlType,
    context: CastContext,
    location: u32,
) -> Expr {
    let explicit = context == CastContext::Explicit;
    let user_function = path.user_defined_function();
    if let Some(function) = user_function {
        privileges.require_execute(function);
    }
    // A cast between string types keeps the collation.
    let ty = if is_collatable(catalog, ty.oid) && is_collatable(catalog, type_of(&operand).oid) {
        ty.collated(match collation_of(catalog, type_of(&operand)) {
            Collation::Default if ty.oid == oid::NAME && has_language_order(catalog) => {
                Collation::Implicit(functions::collations::DEFAULT)
            }
            own => own,
        })
    } else {
        ty
    };
    if let Expr::Constant { value, .. } = &operand
        && !matches!(path, CastPath::InputOutput { .. })
        && user_function.is_none()
        && let Ok(value) = apply_cast(catalog.evaluation(), &path, value, ty.modifier, explicit)
    {
        return Expr::Constant { value, ty };
    }
    Expr::Cast(Box::new(Cast { operand, path, ty, explicit, location }))
}

fn parse_literal(
    binder: &mut Binder<'_>,
    value: &Datum,
    target: SqlType,
    context: CastContext,
    location: u32,
) -> SqlResult<Expr> {
    let Datum::Text(text) = value else {
        return Ok(Expr::Constant { value: Datum::Null, ty: target });
    };
    // Parse a string or bit string without its length limit. A cast applies the limit afterwards,
    // so that a value that is too long fails in an assignment and is truncated by an explicit cast.
    let scalar = types::builtin::element_of(target.oid).unwrap_or(target.oid);
    let string = matches!(scalar, oid::VARCHAR | oid::BPCHAR | oid::BIT | oid::VARBIT);
    let modifier = if string { -1 } else { target.modifier };
    let evaluation = binder.catalog.evaluation();
    let read = match target.oid {
        oid::TEXT => Ok(value.clone()),
        // Array constants in stored definitions spell null elements as NULL, so parse them with
        // default settings if the session has turned `array_nulls` off.
        ty if binder.origin.is_stored()
            && !evaluation.formats().array_nulls
            && types::builtin::element_of(ty).is_some() =>
        {
            input_output::input(&functions::context::NoSession::default(), ty, text, modifier)
        }
        ty if binder.origin.is_stored() => input_output::input(evaluation, ty, text, modifier),
        ty => binder.catalog.read_literal(ty, text, modifier),
    };
    let read = read.map_err(|failure| failure.at(location))?;
    if let (oid::REGCLASS, Datum::Oid(relation)) = (target.oid, &read) {
        note_name(binder, text, location, Object::RelationLiteral(*relation));
    }
    let constant = Expr::Constant { value: read, ty: SqlType::with_modifier(target.oid, modifier) };
    if string && target.modifier >= 0 {
        let path = CastPath::Relabel { target: target.oid };
        return Ok(cast_node(
            binder.catalog,
            &mut binder.privileges,
            constant,
            path,
            target,
            context,
            location,
        ));
    }
    Ok(Expr::Constant {
        value: match constant {
            Expr::Constant { value, .. } => value,
            _ => Datum::Null,
        },
        ty: target,
    })
}

fn find_domain(catalog: &dyn CatalogView, ty: Oid) -> Option<std::sync::Arc<catalog::UserType>> {
    if ty < types::oid::FIRST_USER_OID {
        return None;
    }
    let user = catalog.user_type_by_oid(ty)?;
    matches!(user.kind, catalog::UserTypeKind::Domain { .. }).then_some(user)
}

/// Returns the base type and modifier of a domain. Other types are returned unchanged.
pub(super) fn domain_base(catalog: &dyn CatalogView, mut ty: SqlType) -> SqlType {
    while let Some(domain) = find_domain(catalog, ty.oid)
        && let catalog::UserTypeKind::Domain { base, modifier, .. } = domain.kind
    {
        (ty.oid, ty.modifier) = (base, modifier);
    }
    ty
}

fn coerce_to_domain(
    binder: &mut Binder<'_>,
    expr: Expr,
    target: SqlType,
    user: std::sync::Arc<catalog::UserType>,
    context: CastContext,
    location: u32,
) -> SqlResult<Option<Expr>> {
    // Constraints of base domains are checked first, but errors name the outermost domain.
    let mut base_ty = target;
    let mut not_null = false;
    let mut checks: Vec<(String, String)> = Vec::new();
    let mut next = Some(std::sync::Arc::clone(&user));
    while let Some(user) = next.take() {
        let catalog::UserTypeKind::Domain {
            base,
            modifier,
            not_null: own_not_null,
            checks: own,
            ..
        } = &user.kind
        else {
            break;
        };
        base_ty = SqlType::with_modifier(*base, *modifier);
        not_null |= *own_not_null;
        checks.splice(0..0, own.iter().cloned());
        checks[..own.len()].sort();
        next = find_domain(binder.catalog, *base);
    }
    let Some(operand) = try_coerce(binder, expr, base_ty, context, location)? else {
        return Ok(None);
    };
    if !not_null && checks.is_empty() {
        return Ok(Some(relabel(operand, target, location)));
    }
    let slot = binder.columns.slot();
    let value = Expr::ExecParameter { id: slot, ty: base_ty };
    let before = binder.variables.set_domain_value(Some(value));
    let mut bound = Vec::with_capacity(checks.len());
    for (name, text) in &checks {
        let condition = bind_stored_expression(binder, Owner::None, text, Clause::Check)?;
        let condition = coerce_to_boolean(binder, condition, "CHECK", location)?;
        bound.push((name.clone(), condition));
    }
    binder.variables.set_domain_value(before);
    Ok(Some(Expr::DomainCheck(Box::new(DomainCheck {
        operand,
        domain: target.oid,
        schema: binder.catalog.schema_name(user.schema).unwrap_or_default(),
        name: user.name.clone(),
        not_null,
        checks: bound,
        slot,
    }))))
}

/// Names and types of a composite type's fields. The row types of system relations are composite
/// types too.
pub(super) fn composite_fields(
    catalog: &dyn CatalogView,
    ty: Oid,
) -> Option<Vec<(String, SqlType)>> {
    if types::builtin::type_info(ty).is_some() {
        return None;
    }
    let user = catalog.user_type_by_oid(ty)?;
    let catalog::UserTypeKind::Composite(fields) = &user.kind else { return None };
    let field = |(name, ty, modifier): &(String, Oid, i32)| {
        let declared = user.collation_of(name).map(|stored| field_collation(catalog, stored, *ty));
        let collation = declared.unwrap_or(Collation::Default);
        (name.clone(), SqlType::with_modifier(*ty, *modifier).collated(collation))
    };
    Some(fields.iter().map(field).collect())
}

/// Coerces implicitly to a type that overload resolution chose. A failure indicates an error in
/// the function tables, not in the statement.
pub(super) fn coerce(
    binder: &mut Binder<'_>,
    expr: Expr,
    target: Oid,
    location: u32,
) -> SqlResult<Expr> {
    let source = type_of(&expr).oid;
    try_coerce(binder, expr, SqlType::new(target), CastContext::Implicit, location)?.ok_or_else(
        || {
            error(
                sqlstate::CANNOT_COERCE,
                format!(
                    "cannot cast type {} to {}",
                    display_type(binder.catalog, source),
                    display_type(binder.catalog, target)
                ),
                location,
            )
        },
    )
}

pub(crate) fn explicit_cast(
    binder: &mut Binder<'_>,
    expr: Expr,
    target: SqlType,
    location: u32,
) -> SqlResult<Expr> {
    let source = type_of(&expr).oid;
    try_coerce(binder, expr, target, CastContext::Explicit, location)?.ok_or_else(|| {
        error(
            sqlstate::CANNOT_COERCE,
            format!(
                "cannot cast type {} to {}",
                display_type(binder.catalog, source),
                display_type(binder.catalog, target.oid)
            ),
            location,
        )
    })
}

/// Applies an assignment cast. The error names `column`.
pub(crate) fn coerce_for_assignment(
    binder: &mut Binder<'_>,
    expr: Expr,
    target: SqlType,
    column: &str,
    location: u32,
) -> SqlResult<Expr> {
    let source = type_of(&expr).oid;
    try_coerce(binder, expr, target, CastContext::Assignment, location)?.ok_or_else(|| {
        error(
            sqlstate::DATATYPE_MISMATCH,
            format!(
                "column \"{column}\" is of type {} but expression is of type {}",
                display_type(binder.catalog, target.oid),
                display_type(binder.catalog, source)
            ),
            location,
        )
        .hint("You will need to rewrite or cast the expression.")
    })
}

/// Coerces a condition to boolean. `what` names the construct in the error, such as WHERE or
/// AND.
pub(super) fn coerce_to_boolean(
    binder: &mut Binder<'_>,
    expr: Expr,
    what: &str,
    location: u32,
) -> SqlResult<Expr> {
    let source = type_of(&expr).oid;
    if source == oid::BOOL {
        return Ok(expr);
    }
    let target = SqlType::new(oid::BOOL);
    try_coerce(binder, expr, target, CastContext::Assignment, location)?.ok_or_else(|| {
        error(
            sqlstate::DATATYPE_MISMATCH,
            format!(
                "argument of {what} must be type boolean, not type {}",
                display_type(binder.catalog, source)
            ),
            location,
        )
    })
}

/// Resolves an untyped literal or parameter to `text`. Other expressions are unchanged.
pub(crate) fn unknown_to_text(
    binder: &mut Binder<'_>,
    expr: Expr,
    location: u32,
) -> SqlResult<Expr> {
    if type_of(&expr).oid != oid::UNKNOWN {
        return Ok(expr);
    }
    coerce(binder, expr, oid::TEXT, location)
}

/// Coerces expressions to their common type. `construct` names the SQL construct in errors.
pub(super) fn coerce_to_common_type(
    binder: &mut Binder<'_>,
    exprs: Vec<Expr>,
    construct: &str,
    locations: &[u32],
) -> SqlResult<(Vec<Expr>, SqlType)> {
    let members: Vec<Oid> = exprs.iter().map(|expr| type_of(expr).oid).collect();
    let location = locations.first().copied().unwrap_or(0);
    let common = match functions::common_type(binder.catalog.types(), &members, construct) {
        Ok(common) => common,
        Err(failure) => {
            // Locate the error at the first expression that has no common type with the expressions
            // before it.
            let fits = |count: &usize| {
                let members = &members[..*count];
                functions::common_type(binder.catalog.types(), members, construct).is_ok()
            };
            let fitting = (1..members.len()).take_while(fits).count();
            let place = locations.get(fitting).copied().unwrap_or(location);
            return Err(types::SqlError::from(failure).at(place));
        }
    };
    let mut modifier = exprs.first().map_or(-1, |expr| type_of(expr).modifier);
    if exprs.iter().any(|expr| !type_of(expr).is_like(SqlType::with_modifier(common, modifier))) {
        modifier = -1;
    }
    if super::record_names::is_anonymous(common) {
        modifier = super::record_names::common_shape(&exprs);
    }
    let mut unified = Vec::with_capacity(exprs.len());
    for (position, expr) in exprs.into_iter().enumerate() {
        let at = locations.get(position).copied().unwrap_or(location);
        let source = type_of(&expr).oid;
        let cast = try_coerce(binder, expr, SqlType::new(common), CastContext::Implicit, at)?;
        unified.push(cast.ok_or_else(|| {
            error(
                sqlstate::CANNOT_COERCE,
                format!(
                    "{construct} could not convert type {} to {}",
                    display_type(binder.catalog, source),
                    display_type(binder.catalog, common)
                ),
                at,
            )
        })?);
    }
    let ty =
        with_derived_collation(binder.catalog, SqlType::with_modifier(common, modifier), &unified)?;
    Ok((unified, ty))
}

/// The name of a type for error messages, qualified unless the search path finds the type.
pub(crate) fn display_type(catalog: &dyn CatalogView, ty: Oid) -> String {
    if ty >= oid::FIRST_USER_OID
        && let Ok(name) = input_output::output(catalog.evaluation(), oid::REGTYPE, &Datum::Oid(ty))
        && !name.starts_with(|first: char| first.is_ascii_digit())
    {
        return name.to_string();
    }
    functions::type_catalog::name_of(catalog.types(), ty)
}

/// The element type of an array type, or 0.
pub(super) fn element_of(catalog: &dyn CatalogView, array: Oid) -> Oid {
    element_type(catalog.types(), array)
}

/// Binds an expression stored in the catalog, in the current scope. Errors carry no
/// text location.
pub(super) fn bind_stored_expression(
    binder: &mut Binder<'_>,
    owner: Owner<'_>,
    text: &str,
    clause: Clause,
) -> SqlResult<Expr> {
    let parsed = catalog::bound::expression(binder.catalog.catalog_snapshot(), owner, text)?;
    let before = std::mem::replace(&mut binder.origin, TextOrigin::TableExpression);
    let bound = binder.in_clause(clause, |binder| bind_expr(binder, &parsed));
    binder.origin = before;
    bound.map_err(|mut failure| {
        failure.fields_mut().location = None;
        failure
    })
}

/// Binds a domain's stored CHECK constraint. The resulting expression reads the value to check from
/// the only column of its input row, which has type `ty`.
pub fn bind_domain_condition(
    catalog: &dyn CatalogView,
    ty: SqlType,
    text: &str,
) -> SqlResult<Expr> {
    let binder = &mut Binder::new(catalog);
    binder.variables.set_domain_value(Some(Expr::Column { index: 0, ty }));
    let condition = bind_stored_expression(binder, Owner::None, text, Clause::Check)?;
    coerce_to_boolean(binder, condition, "CHECK", 0)
}

/// Binds an assignment cast from type `from` to type `to`. The resulting expression reads the value
/// from the only column of its input row. Returns `None` if there is no such cast.
pub fn bind_assignment_cast(
    catalog: &dyn CatalogView,
    from: Oid,
    to: SqlType,
) -> SqlResult<Option<Expr>> {
    let value = Expr::Column { index: 0, ty: SqlType::new(from) };
    let binder = &mut Binder::new(catalog);
    try_coerce(binder, value, to, CastContext::Assignment, 0)
}

/// Changes an expression's declared type without converting its value.
pub(super) fn relabel(expr: Expr, ty: SqlType, location: u32) -> Expr {
    let collation = walk::type_of(&expr).collation;
    Expr::Cast(Box::new(Cast {
        operand: expr,
        path: CastPath::Relabel { target: ty.oid },
        ty: SqlType::new(ty.oid).collated(collation),
        explicit: false,
        location,
    }))
}
