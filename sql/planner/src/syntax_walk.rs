//! Visits every expression and FROM item below a node of the syntax tree.

use syntax::ast::*;

/// A node passed to the visitor, before its children are visited.
pub enum Place<'n> {
    Expr(&'n mut Expr),
    From(&'n mut FromItem),
    Statement(&'n mut Statement),
}

pub type Visit<'v> = &'v mut dyn FnMut(Place<'_>);

/// Visits the expression and its descendants, including subqueries.
pub fn expression(expr: &mut Expr, visit: Visit<'_>) {
    limits::check();
    visit(Place::Expr(expr));
    match expr {
        Expr::ColumnRef(_)
        | Expr::Parameter { .. }
        | Expr::Literal(_)
        | Expr::SqlValue { .. }
        | Expr::MergeAction { .. }
        | Expr::Default { .. }
        | Expr::CurrentOf { .. } => {}
        Expr::TypeCast(cast) => expression(&mut cast.expr, visit),
        Expr::Operator(operator) => {
            optional(operator.left.as_mut(), visit);
            expression(&mut operator.right, visit);
        }
        Expr::And(terms) | Expr::Or(terms) => all(terms, visit),
        Expr::Not(operand) => expression(operand, visit),
        Expr::Is(is) => expression(&mut is.expr, visit),
        Expr::IsDistinct(is) => {
            expression(&mut is.left, visit);
            expression(&mut is.right, visit);
        }
        Expr::InList(list) => {
            expression(&mut list.expr, visit);
            all(&mut list.list, visit);
        }
        Expr::Between(between) => {
            expression(&mut between.expr, visit);
            expression(&mut between.low, visit);
            expression(&mut between.high, visit);
        }
        Expr::Like(like) => {
            expression(&mut like.expr, visit);
            expression(&mut like.pattern, visit);
            optional(like.escape.as_mut(), visit);
        }
        Expr::Quantified(quantified) => {
            expression(&mut quantified.left, visit);
            expression(&mut quantified.array, visit);
        }
        Expr::Subquery(subquery) => {
            match &mut subquery.kind {
                SubqueryKind::In { expr, .. } => expression(expr, visit),
                SubqueryKind::Quantified { left, .. } => expression(left, visit),
                SubqueryKind::Exists | SubqueryKind::Scalar | SubqueryKind::Array => {}
            }
            query(&mut subquery.query, visit);
        }
        Expr::Array { elements, .. } => all(elements, visit),
        Expr::Row { fields, .. } => all(fields, visit),
        Expr::Case(case) => {
            optional(case.operand.as_mut(), visit);
            for branch in &mut case.branches {
                expression(&mut branch.condition, visit);
                expression(&mut branch.result, visit);
            }
            optional(case.otherwise.as_mut(), visit);
        }
        Expr::Coalesce { arguments, .. }
        | Expr::MinMax { arguments, .. }
        | Expr::Grouping { arguments, .. } => all(arguments, visit),
        Expr::NullIf(pair) => {
            expression(&mut pair.left, visit);
            expression(&mut pair.right, visit);
        }
        Expr::Function(call) => {
            for argument in &mut call.arguments {
                expression(&mut argument.value, visit);
            }
            order(&mut call.order_by, visit);
            optional(call.filter.as_mut(), visit);
            over(call.over.as_mut(), visit);
        }
        Expr::Indirection(indirection) => {
            expression(&mut indirection.base, visit);
            subscripts(&mut indirection.steps, visit);
        }
        Expr::Collate(collate) => expression(&mut collate.expr, visit),
        Expr::Xml(xml) => {
            for item in &mut xml.attributes {
                expression(&mut item.expr, visit);
            }
            all(&mut xml.arguments, visit);
        }
        Expr::Json(json) => json_expression(json, visit),
    }
}

fn subscripts(steps: &mut [IndirectionStep], visit: Visit<'_>) {
    for step in steps {
        match step {
            IndirectionStep::Index(index) => expression(index, visit),
            IndirectionStep::Slice { lower, upper } => {
                optional(lower.as_mut(), visit);
                optional(upper.as_mut(), visit);
            }
            IndirectionStep::Field { .. } | IndirectionStep::Star { .. } => {}
        }
    }
}

fn json_expression(json: &mut JsonExpr, visit: Visit<'_>) {
    for argument in &mut json.arguments {
        optional(argument.key.as_mut(), visit);
        expression(&mut argument.value, visit);
    }
    optional(json.path.as_mut(), visit);
    for (passed, _) in &mut json.passing {
        expression(&mut passed.value, visit);
    }
    for column in &mut json.columns {
        limits::check();
        json_expression(column, visit);
    }
    for behavior in [&mut json.on_empty, &mut json.on_error].into_iter().flatten() {
        if let JsonBehavior::Default(value) = behavior {
            expression(value, visit);
        }
    }
    if let Some(inner) = &mut json.query {
        query(inner, visit);
    }
    order(&mut json.order_by, visit);
    optional(json.filter.as_mut(), visit);
    over(json.over.as_mut(), visit);
}

fn optional(expr: Option<&mut Expr>, visit: Visit<'_>) {
    if let Some(expr) = expr {
        expression(expr, visit);
    }
}

fn all(exprs: &mut [Expr], visit: Visit<'_>) {
    for expr in exprs {
        expression(expr, visit);
    }
}

fn order(items: &mut [OrderBy], visit: Visit<'_>) {
    for item in items {
        expression(&mut item.expr, visit);
    }
}

fn over(over: Option<&mut Over>, visit: Visit<'_>) {
    if let Some(Over::Window(definition)) = over {
        window(definition, visit);
    }
}

fn window(definition: &mut WindowDefinition, visit: Visit<'_>) {
    all(&mut definition.partition_by, visit);
    order(&mut definition.order_by, visit);
    if let Some(frame) = &mut definition.frame {
        for bound in [Some(&mut frame.start), frame.end.as_mut()].into_iter().flatten() {
            if let FrameBound::Preceding(offset) | FrameBound::Following(offset) = bound {
                expression(offset, visit);
            }
        }
    }
}

/// Visits every expression and FROM item in the query.
pub fn query(whole: &mut Query, visit: Visit<'_>) {
    ctes(&mut whole.with, visit);
    body(&mut whole.body, visit);
    order(&mut whole.order_by, visit);
    if let Some(limit) = &mut whole.limit {
        optional(limit.count.as_mut(), visit);
    }
    optional(whole.offset.as_mut(), visit);
}

fn body(part: &mut QueryBody, visit: Visit<'_>) {
    limits::check();
    match part {
        QueryBody::Select(select) => {
            if let Distinct::On(exprs) = &mut select.distinct {
                all(exprs, visit);
            }
            for item in &mut select.items {
                expression(&mut item.expr, visit);
            }
            for item in &mut select.from {
                from_item(item, visit);
            }
            optional(select.as_of.as_mut(), visit);
            optional(select.filter.as_mut(), visit);
            group(&mut select.group_by, visit);
            optional(select.having.as_mut(), visit);
            for named in &mut select.windows {
                window(&mut named.definition, visit);
            }
        }
        QueryBody::Values { rows, .. } => rows.iter_mut().for_each(|row| all(row, visit)),
        QueryBody::SetOperation(operation) => {
            body(&mut operation.left, visit);
            body(&mut operation.right, visit);
        }
        QueryBody::Nested(inner) => query(inner, visit),
    }
}

fn group(items: &mut [GroupItem], visit: Visit<'_>) {
    for item in items {
        match item {
            GroupItem::Expr(expr) => expression(expr, visit),
            GroupItem::Empty { .. } => {}
            GroupItem::Rollup { items, .. } | GroupItem::Cube { items, .. } => all(items, visit),
            GroupItem::GroupingSets { sets, .. } => group(sets, visit),
        }
    }
}

fn from_item(item: &mut FromItem, visit: Visit<'_>) {
    limits::check();
    visit(Place::From(item));
    match item {
        FromItem::Table(table) => {
            if let Some(sample) = &mut table.sample {
                all(&mut sample.arguments, visit);
                optional(sample.repeatable.as_mut(), visit);
            }
        }
        FromItem::Subquery(subquery) => query(&mut subquery.query, visit),
        FromItem::Function(function) => {
            for item in &mut function.functions {
                expression(&mut item.function, visit);
            }
        }
        FromItem::Join(join) => {
            from_item(&mut join.left, visit);
            from_item(&mut join.right, visit);
            if let JoinConstraint::On(condition) = &mut join.constraint {
                expression(condition, visit);
            }
        }
    }
}

fn ctes(with: &mut Option<With>, visit: Visit<'_>) {
    for table in with.iter_mut().flat_map(|with| &mut with.tables) {
        statement(&mut table.statement, visit);
    }
}

/// Visits a statement, and the parts of a query, INSERT, UPDATE, DELETE or MERGE.
pub fn statement(whole: &mut Statement, visit: Visit<'_>) {
    limits::check();
    visit(Place::Statement(whole));
    let (with, from, filter, returning) = match whole {
        Statement::Query(inner) => return query(inner, visit),
        Statement::Insert(insert) => {
            target_columns(&mut insert.columns, visit);
            if let InsertSource::Query(source) = &mut insert.source {
                query(source, visit);
            }
            if let Some(clause) = &mut insert.on_conflict {
                on_conflict(clause, visit);
            }
            (&mut insert.with, None, None, &mut insert.returning)
        }
        Statement::Update(update) => {
            assigned(&mut update.assignments, visit);
            (
                &mut update.with,
                Some(&mut update.from),
                update.filter.as_mut(),
                &mut update.returning,
            )
        }
        Statement::Delete(delete) => (
            &mut delete.with,
            Some(&mut delete.using),
            delete.filter.as_mut(),
            &mut delete.returning,
        ),
        Statement::Merge(merge) => {
            from_item(&mut merge.source, visit);
            for clause in &mut merge.clauses {
                optional(clause.condition.as_mut(), visit);
                match &mut clause.action {
                    MergeAction::Update { assignments } => assigned(assignments, visit),
                    MergeAction::Insert { columns, values: Some(values), .. } => {
                        target_columns(columns, visit);
                        all(values, visit);
                    }
                    MergeAction::Insert { .. } | MergeAction::Nothing | MergeAction::Delete => {}
                }
            }
            (&mut merge.with, None, Some(&mut merge.on), &mut merge.returning)
        }
        _ => return,
    };
    ctes(with, visit);
    for item in from.into_iter().flatten() {
        from_item(item, visit);
    }
    optional(filter, visit);
    for item in returning.iter_mut().flat_map(|returning| &mut returning.items) {
        expression(&mut item.expr, visit);
    }
}

fn on_conflict(clause: &mut OnConflict, visit: Visit<'_>) {
    if let Some(ConflictTarget::Inference { elements, predicate, .. }) = &mut clause.target {
        for element in elements {
            expression(&mut element.expr, visit);
        }
        optional(predicate.as_mut(), visit);
    }
    if let ConflictAction::Update { assignments, filter } = &mut clause.action {
        assigned(assignments, visit);
        optional(filter.as_mut(), visit);
    }
}

fn assigned(assignments: &mut [Assignment], visit: Visit<'_>) {
    for assignment in assignments {
        let (targets, value) = match assignment {
            Assignment::Column { target, value } => (std::slice::from_mut(target), value),
            Assignment::Columns { targets, source, .. } => (targets.as_mut_slice(), source),
        };
        target_columns(targets, visit);
        expression(value, visit);
    }
}

fn target_columns(targets: &mut [TargetColumn], visit: Visit<'_>) {
    for target in targets {
        subscripts(&mut target.indirection, visit);
    }
}
