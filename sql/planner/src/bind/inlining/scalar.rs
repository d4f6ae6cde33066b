//! Inlines SQL functions whose body is one expression.
//!
//! This runs after binding, so a call has the same name, type, collation and grouping whether or
//! not it is inlined. Conditions and index expressions are inlined alike, and so still match.

use std::collections::HashMap;
use std::rc::Rc;

use catalog::Routine;
use functions::{CastContext, CastPath, FunctionBody, FunctionKind, Volatility};
use syntax::ast;
use types::{Oid, SqlType};

use super::{Body, calls_superseded, has_more_than, have_types, inlinable};
use crate::CatalogView;
use crate::bind::Binder;
use crate::bind::coerce::{composite_fields, domain_base, try_coerce, unknown_to_text};
use crate::bind::expressions::bind_expr;
use crate::bind::record_names::is_anonymous;
use crate::bind::records::star_columns;
use crate::bind::scope::Clause;
use crate::bind::stored::is_mutable_cast;
use crate::expression::{Call, Expr};
use crate::walk::{self, type_of};

/// A call stays if its body, or one of its arguments, has more nodes than this. Without a limit,
/// functions that each call the next one twice would expand exponentially.
const MAXIMUM_NODES: usize = 1_000;
/// How deeply inlined functions may call each other.
const MAXIMUM_DEPTH: usize = 16;
/// An argument that the body uses more than once may have this many operations, as in PostgreSQL.
const MAXIMUM_REPEATED_OPERATIONS: usize = 10;

/// A bound body, in which the function's arguments are parameters.
struct Template {
    expression: Expr,
    /// How often the body uses each argument.
    uses: Vec<usize>,
    /// The number of execution parameters that the body defines.
    slots: usize,
}

pub(crate) struct Inliner<'a> {
    catalog: &'a dyn CatalogView,
    /// By function, argument types and collation. `None` if the function cannot be inlined, and also while its
    /// body is being bound, which ends recursion.
    templates: HashMap<(Oid, Vec<Oid>, Oid), Option<Rc<Template>>>,
    depth: usize,
}

impl<'a> Inliner<'a> {
    pub(super) fn new(catalog: &'a dyn CatalogView) -> Inliner<'a> {
        Inliner { catalog, templates: HashMap::new(), depth: 0 }
    }

    /// The functions of which some call may have been inlined.
    pub(super) fn inlined(&self) -> impl Iterator<Item = Oid> {
        self.templates.iter().filter(|(_, template)| template.is_some()).map(|(key, _)| key.0)
    }

    /// Inlines the calls in `expr`, innermost first. `slots` counts the execution parameters in use.
    pub(super) fn expand(&mut self, expr: &mut Expr, slots: &mut usize) {
        walk::children_mut(expr, &mut |child| self.expand(child, slots));
        if let Expr::Call(call) = expr
            && let Some(template) = self.template(call)
            && call.arguments.iter().zip(&template.uses).all(|(one, uses)| may_insert(one, *uses))
        {
            let mut body = template.expression.clone();
            instantiate(&mut body, &call.arguments, *slots);
            *slots += template.slots;
            *expr = body;
        }
        select_from_row(expr);
    }

    fn template(&mut self, call: &Call) -> Option<Rc<Template>> {
        let routine = inlinable(self.catalog, &call.function)?;
        if call.function.kind != FunctionKind::Scalar
            || is_anonymous(call.ty.oid)
            || !have_types(&call.arguments, &call.argument_types)
            || self.depth >= MAXIMUM_DEPTH
        {
            return None;
        }
        let key = (routine.oid, call.argument_types.clone(), call.function.collation());
        if let Some(known) = self.templates.get(&key) {
            return known.clone();
        }
        self.templates.insert(key.clone(), None);
        self.depth += 1;
        let template = self.bind_template(routine, call).map(Rc::new);
        self.depth -= 1;
        self.templates.insert(key, template.clone());
        template
    }

    fn bind_template(&mut self, routine: &Routine, call: &Call) -> Option<Template> {
        let body =
            Body::parse(self.catalog, routine, &call.argument_types, call.function.collation())?;
        let binder = &mut body.binder(self.catalog);
        let written = only_expression(&body.query)?;
        // This clause allows no aggregate, window function, set-returning function or subquery.
        let bound = binder.in_clause(Clause::Default, |binder| {
            Ok(bind_result(binder, written, SqlType::new(call.ty.oid)))
        });
        let mut expression = bound.ok().flatten().filter(|_| !calls_superseded(binder))?;
        let mut slots = binder.columns.exec_parameters;
        self.expand(&mut expression, &mut slots);
        if is_large(&expression) || !has_declared_volatility(self.catalog, routine, &expression) {
            return None;
        }
        let mut uses = vec![0; call.arguments.len()];
        count_uses(&expression, &mut uses);
        if routine.strict && (uses.contains(&0) || !is_strict(&expression)) {
            return None;
        }
        Some(Template { expression, uses, slots })
    }
}

/// Inlines the calls in an expression that belongs to no statement. Returns whether it may have
/// changed.
pub(crate) fn inline_calls(expr: &mut Expr, catalog: &dyn CatalogView) -> bool {
    if !walk::any(expr, &is_routine_call) {
        return false;
    }
    let mut slots = slots_in(expr);
    Inliner::new(catalog).expand(expr, &mut slots);
    true
}

fn is_routine_call(expr: &Expr) -> bool {
    matches!(expr, Expr::Call(call) if matches!(call.function.body, FunctionBody::Routine { .. }))
}

/// One more than the highest execution parameter that the expression reads.
fn slots_in(expr: &Expr) -> usize {
    let mut slots = if let Expr::ExecParameter { id, .. } = expr { id + 1 } else { 0 };
    walk::children(expr, &mut |child| slots = slots.max(slots_in(child)));
    slots
}

/// The expression of a query of the form `SELECT expression`.
fn only_expression(query: &ast::Query) -> Option<&ast::Expr> {
    let ast::Query { with: None, body, order_by, limit: None, offset: None, locking, location: _ } =
        query
    else {
        return None;
    };
    let ast::QueryBody::Select(select) = body else { return None };
    let ast::Select {
        distinct: ast::Distinct::All,
        items,
        into: None,
        from,
        as_of: None,
        filter: None,
        group_by,
        group_distinct: _,
        having: None,
        windows,
        location: _,
    } = &**select
    else {
        return None;
    };
    let [item] = items.as_slice() else { return None };
    let is_bare = order_by.is_empty()
        && locking.is_empty()
        && from.is_empty()
        && group_by.is_empty()
        && windows.is_empty();
    is_bare.then_some(&item.expr)
}

/// Binds the body's expression, and converts it to the function's result type.
fn bind_result(binder: &mut Binder<'_>, written: &ast::Expr, result: SqlType) -> Option<Expr> {
    if star_columns(binder, written).ok()?.is_some() {
        return None;
    }
    let value = bind_expr(binder, written).ok()?;
    let value = unknown_to_text(binder, value, 0).ok()?;
    // Any other value is the first field of a composite result, not the whole result.
    let is_whole = type_of(&value).oid == result.oid
        || matches!(value, Expr::Row { .. })
        || composite_fields(binder.catalog, domain_base(binder.catalog, result).oid).is_none();
    let value = try_coerce(binder, value, result, CastContext::Assignment, 0).ok()??;
    (is_whole && type_of(&value).oid == result.oid).then_some(value)
}

/// Whether the body is no more volatile than the function is declared to be.
fn has_declared_volatility(catalog: &dyn CatalogView, routine: &Routine, body: &Expr) -> bool {
    let reads_session = |part: &Expr| {
        matches!(part, Expr::Cast(cast)
            if is_mutable_cast(catalog.types(), type_of(&cast.operand).oid, cast.ty.oid))
    };
    match routine.volatility {
        'i' => walk::volatility(body) == Volatility::Immutable && !walk::any(body, &reads_session),
        's' => !walk::is_volatile(body),
        _ => true,
    }
}

/// Whether the expression is NULL if any value in it is NULL.
fn is_strict(expr: &Expr) -> bool {
    !walk::any(expr, &|part| match part {
        Expr::Call(call) => !call.function.strict,
        Expr::Cast(cast) => !cast.path.is_strict(),
        Expr::InList { list, equal, .. } => !equal.strict || !list.iter().all(walk::is_constant),
        Expr::Constant { .. } | Expr::Parameter { .. } | Expr::Not(_) | Expr::Field { .. } => false,
        // Any other kind of expression counts as not strict, which keeps the call.
        _ => true,
    })
}

fn count_uses(expr: &Expr, uses: &mut [usize]) {
    if let Expr::Parameter { number, .. } = expr {
        uses[*number] += 1;
    }
    walk::children(expr, &mut |child| count_uses(child, uses));
}

fn is_large(expr: &Expr) -> bool {
    has_more_than(expr, MAXIMUM_NODES, |part| !walk::is_constant(part))
}

/// Whether an argument may be inserted in a body that uses it `uses` times. As in PostgreSQL, an
/// argument that the body does not use is not evaluated.
fn may_insert(argument: &Expr, uses: usize) -> bool {
    let is_operation = |part: &Expr| match part {
        Expr::Cast(cast) => !matches!(cast.path, CastPath::Relabel { .. }),
        other => matches!(other, Expr::Call(_) | Expr::InList { .. } | Expr::AnyAll { .. }),
    };
    let may_repeat = || {
        !walk::is_volatile(argument)
            && !walk::has_subplan(argument)
            && !walk::any(argument, &is_routine_call)
            && !has_more_than(argument, MAXIMUM_REPEATED_OPERATIONS, is_operation)
    };
    !is_large(argument) && (uses <= 1 || may_repeat())
}

/// Inserts the arguments in a copy of a body. The copy's execution parameters are numbered from
/// `first_slot`, because an argument may contain another copy.
fn instantiate(part: &mut Expr, arguments: &[Expr], first_slot: usize) {
    if let Expr::Parameter { number, .. } = part {
        *part = arguments[*number].clone();
        return;
    }
    if let Expr::ExecParameter { id: slot, .. } | Expr::Let { slot, .. } = part {
        *slot += first_slot;
    } else if let Expr::DomainCheck(check) = part {
        check.slot += first_slot;
    }
    walk::children_mut(part, &mut |child| instantiate(child, arguments, first_slot));
    select_from_row(part);
}

/// Replaces a field of a row constructor with that field's value, so that a function that takes a
/// table's row reads only the columns that it uses.
fn select_from_row(expr: &mut Expr) {
    let Expr::Field { operand, index, ty } = expr else { return };
    let row = match &**operand {
        Expr::Cast(cast)
            if matches!(cast.path, CastPath::Relabel { .. })
                && cast.ty.oid == type_of(&cast.operand).oid =>
        {
            &cast.operand
        }
        other => other,
    };
    if let Expr::Row { fields, .. } = row
        && !walk::has_effects(row)
        && let Some(field) = fields.get(*index).filter(|field| type_of(field).oid == ty.oid)
    {
        *expr = field.clone();
    }
}
