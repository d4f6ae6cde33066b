//! Derives the names of output columns that have no alias.

use syntax::ast;

/// Derives an output column's name like PostgreSQL's `FigureColname`. The number is the name's
/// strength: 0 for none, 1 for a fallback, 2 for a real name.
pub fn figure_name(expr: &ast::Expr) -> (String, u8) {
    let named = |name: &str| (name.to_owned(), 2);
    match expr {
        ast::Expr::ColumnRef(reference) => match reference.fields.last() {
            Some(last) => named(last),
            None => unnamed(),
        },
        ast::Expr::Indirection(indirection) => {
            let field = indirection.steps.iter().rev().find_map(|step| match step {
                ast::IndirectionStep::Field { name, .. } => Some(name),
                _ => None,
            });
            match field {
                Some(field) => named(field),
                None => figure_name(&indirection.base),
            }
        }
        ast::Expr::Function(call) => named(call.name.name()),
        ast::Expr::Collate(collate) => figure_name(&collate.expr),
        ast::Expr::TypeCast(cast) => match figure_name(&cast.expr) {
            (_, 0 | 1) => (cast.type_name.name().to_owned(), 1),
            sure => sure,
        },
        ast::Expr::Subquery(subquery) => match subquery.kind {
            ast::SubqueryKind::Exists => named("exists"),
            ast::SubqueryKind::Array => named("array"),
            ast::SubqueryKind::Scalar => subquery_name(&subquery.query),
            _ => unnamed(),
        },
        ast::Expr::Case(case) => match case.otherwise.as_ref().map(figure_name) {
            Some((name, 2)) => (name, 2),
            _ => ("case".to_owned(), 1),
        },
        ast::Expr::Coalesce { .. } => named("coalesce"),
        ast::Expr::MinMax { greatest: true, .. } => named("greatest"),
        ast::Expr::MinMax { .. } => named("least"),
        ast::Expr::NullIf(_) => named("nullif"),
        ast::Expr::Array { .. } => named("array"),
        ast::Expr::Row { .. } => named("row"),
        ast::Expr::Grouping { .. } => named("grouping"),
        ast::Expr::MergeAction { .. } => named("merge_action"),
        ast::Expr::Xml(xml) => named(&xml.function),
        ast::Expr::Json(json) => named(&json.function),
        ast::Expr::SqlValue { function, .. } => {
            use ast::SqlValueFunction as Value;
            named(match function {
                Value::CurrentDate => "current_date",
                Value::CurrentTime => "current_time",
                Value::CurrentTimestamp => "current_timestamp",
                Value::LocalTime => "localtime",
                Value::LocalTimestamp => "localtimestamp",
                Value::CurrentRole => "current_role",
                Value::CurrentUser => "current_user",
                Value::User => "user",
                Value::SessionUser => "session_user",
                Value::SystemUser => "system_user",
                Value::CurrentCatalog => "current_catalog",
                Value::CurrentSchema => "current_schema",
            })
        }
        _ => unnamed(),
    }
}

fn unnamed() -> (String, u8) {
    ("?column?".to_owned(), 0)
}

fn subquery_name(query: &ast::Query) -> (String, u8) {
    match &query.body {
        ast::QueryBody::Select(select) => match select.items.first() {
            Some(ast::SelectItem { alias: Some(alias), .. }) => (alias.clone(), 2),
            Some(item) => figure_name(&item.expr),
            None => unnamed(),
        },
        ast::QueryBody::Nested(inner) => subquery_name(inner),
        ast::QueryBody::Values { .. } => ("column1".to_owned(), 2),
        ast::QueryBody::SetOperation(operation) => {
            let mut body = &operation.left;
            while let ast::QueryBody::SetOperation(next) = body {
                body = &next.left;
            }
            match body {
                ast::QueryBody::Select(select) => match select.items.first() {
                    Some(ast::SelectItem { alias: Some(alias), .. }) => (alias.clone(), 2),
                    Some(item) => figure_name(&item.expr),
                    None => unnamed(),
                },
                _ => unnamed(),
            }
        }
    }
}
