//! Finds the literals that a parameter can replace without changing a statement's result, its
//! columns or its errors.
//!
//! These are the values that are compared with columns or stored in them, OFFSET, and the arguments
//! of a call that is the whole statement. Elsewhere a literal may be a column's position, decide a
//! result's type, or have to match another expression, as in GROUP BY. A literal in a construct that
//! this module does not know is not replaced.

use crate::ast::{
    Assignment, CallSyntax, ConflictAction, Expr, FromItem, FunctionCall, InsertSource,
    JoinConstraint, Location, Query, QueryBody, Statement, TypeCast, With,
};

/// The group of all values that are stored or passed to a function.
const STORED: u32 = 0;

/// The location and group of each replaceable literal of `statement`, which was parsed from `text`.
pub(super) fn find(statement: &Statement, text: &str) -> Vec<(Location, u32)> {
    let mut finder = Finder { text, found: Vec::new(), last_group: STORED };
    finder.statement(statement);
    finder.whole_call(statement);
    finder.found
}

struct Finder<'t> {
    text: &'t str,
    found: Vec<(Location, u32)>,
    last_group: u32,
}

fn is_plain(call: &FunctionCall) -> bool {
    call.syntax == CallSyntax::Ordinary
        && !call.distinct
        && call.order_by.is_empty()
        && call.filter.is_none()
        && call.over.is_none()
}

/// Whether the planner cannot reduce the expression to a constant. A constant condition may keep
/// others from being evaluated, and so from failing.
fn reads_rows(expr: &Expr) -> bool {
    limits::check();
    match expr {
        Expr::ColumnRef(_) | Expr::Subquery(_) => true,
        Expr::TypeCast(cast) => reads_rows(&cast.expr),
        Expr::Collate(collate) => reads_rows(&collate.expr),
        Expr::Operator(operator) => operator.left.iter().chain([&operator.right]).any(reads_rows),
        Expr::Function(call) => call.arguments.iter().any(|one| reads_rows(&one.value)),
        Expr::Row { fields, .. } => fields.iter().all(reads_rows),
        Expr::Coalesce { arguments, .. } => arguments.first().is_some_and(reads_rows),
        _ => false,
    }
}

impl Finder<'_> {
    fn statement(&mut self, statement: &Statement) {
        let (with, from, filter) = match statement {
            Statement::Query(query) => return self.query(query),
            Statement::Insert(insert) => {
                if let InsertSource::Query(source) = &insert.source {
                    self.inserted(source);
                }
                match insert.on_conflict.as_ref().map(|clause| &clause.action) {
                    Some(ConflictAction::Update { assignments, filter }) => {
                        self.assignments(assignments);
                        (&insert.with, &[][..], filter.as_ref())
                    }
                    Some(ConflictAction::Nothing) | None => (&insert.with, &[][..], None),
                }
            }
            Statement::Update(update) => {
                self.assignments(&update.assignments);
                (&update.with, &update.from[..], update.filter.as_ref())
            }
            Statement::Delete(delete) => (&delete.with, &delete.using[..], delete.filter.as_ref()),
            _ => return,
        };
        self.with(with);
        from.iter().for_each(|item| self.from_item(item));
        filter.into_iter().for_each(|filter| self.condition(filter));
    }

    /// `CALL f(…)`, `SELECT f(…)` and `SELECT … FROM f(…)`.
    fn whole_call(&mut self, statement: &Statement) {
        let call = match statement {
            Statement::Call(call) => return self.arguments(call, STORED),
            Statement::Query(query) if query.order_by.is_empty() => match &query.body {
                QueryBody::Select(select) if select.group_by.is_empty() => {
                    match (&select.items[..], &select.from[..]) {
                        ([item], []) => &item.expr,
                        (_, [FromItem::Function(from)]) if from.functions.len() == 1 => {
                            &from.functions[0].function
                        }
                        _ => return,
                    }
                }
                _ => return,
            },
            _ => return,
        };
        if let Expr::Function(call) = call {
            self.arguments(call, STORED);
        }
    }

    fn with(&mut self, with: &Option<With>) {
        for table in with.iter().flat_map(|with| &with.tables) {
            self.statement(&table.statement);
        }
    }

    fn query(&mut self, query: &Query) {
        self.with(&query.with);
        self.body(&query.body);
        self.together(&query.offset);
    }

    fn body(&mut self, body: &QueryBody) {
        limits::check();
        match body {
            QueryBody::Select(select) => {
                for item in select.items.iter().filter(|_| select.group_by.is_empty()) {
                    if let Expr::Subquery(subquery) = &item.expr {
                        self.query(&subquery.query);
                    }
                }
                select.from.iter().for_each(|item| self.from_item(item));
                select.filter.iter().for_each(|filter| self.condition(filter));
            }
            QueryBody::SetOperation(operation) => {
                self.body(&operation.left);
                self.body(&operation.right);
            }
            QueryBody::Nested(query) => self.query(query),
            QueryBody::Values { .. } => {}
        }
    }

    fn from_item(&mut self, item: &FromItem) {
        limits::check();
        match item {
            FromItem::Subquery(subquery) => self.query(&subquery.query),
            FromItem::Join(join) => {
                self.from_item(&join.left);
                self.from_item(&join.right);
                if let JoinConstraint::On(condition) = &join.constraint {
                    self.condition(condition);
                }
            }
            FromItem::Table(_) | FromItem::Function(_) => {}
        }
    }

    fn inserted(&mut self, source: &Query) {
        let Query { with: None, body: QueryBody::Values { rows, .. }, limit: None, .. } = source
        else {
            return self.query(source);
        };
        if source.order_by.is_empty() && source.offset.is_none() {
            rows.iter().flatten().for_each(|value| self.stored(value));
        }
    }

    fn assignments(&mut self, assignments: &[Assignment]) {
        for assignment in assignments {
            if let Assignment::Column { value, .. } = assignment {
                self.stored(value);
            }
        }
    }

    /// A computed constant is left alone: if it does not fit its column, the statement fails even
    /// if it writes no row.
    fn stored(&mut self, value: &Expr) {
        let mut inner = value;
        while let Expr::TypeCast(cast) = inner {
            inner = &cast.expr;
        }
        if matches!(inner, Expr::Literal(_)) || reads_rows(inner) {
            self.value(value, STORED);
        }
    }

    fn condition(&mut self, condition: &Expr) {
        limits::check();
        match condition {
            Expr::And(terms) | Expr::Or(terms) => terms.iter().for_each(|one| self.condition(one)),
            Expr::Not(inner) => self.condition(inner),
            Expr::Subquery(subquery) => self.query(&subquery.query),
            Expr::Operator(operator) if reads_rows(condition) => {
                self.operand(operator.left.as_ref());
                self.operand(Some(&operator.right));
            }
            // The left operand of the following may be bound once for each comparison, each time
            // with another type.
            Expr::InList(list) if reads_rows(&list.expr) => self.together(&list.list),
            Expr::Between(range) if reads_rows(&range.expr) && !range.symmetric => {
                self.together([&range.low, &range.high]);
            }
            Expr::Like(like) if reads_rows(&like.expr) => self.together([&like.pattern]),
            Expr::Quantified(any) if reads_rows(&any.left) => self.together([&any.array]),
            _ => {}
        }
    }

    fn operand(&mut self, operand: Option<&Expr>) {
        match operand {
            Some(Expr::Row { fields, .. }) => self.together(fields),
            other => self.together(other),
        }
    }

    fn together<'e>(&mut self, values: impl IntoIterator<Item = &'e Expr>) {
        self.last_group += 1;
        let group = self.last_group;
        values.into_iter().for_each(|value| self.value(value, group));
    }

    fn value(&mut self, value: &Expr, group: u32) {
        limits::check();
        match value {
            Expr::Literal(literal) => self.found.push((literal.location, group)),
            Expr::TypeCast(cast) if self.accepts_parameter(cast) => self.value(&cast.expr, group),
            Expr::Operator(operator) => {
                let operands = operator.left.iter().chain([&operator.right]);
                operands.for_each(|operand| self.value(operand, group));
            }
            Expr::Function(call) => self.arguments(call, group),
            Expr::Array { elements, .. } => elements.iter().for_each(|one| self.value(one, group)),
            Expr::Subquery(subquery) => self.query(&subquery.query),
            _ => {}
        }
    }

    fn arguments(&mut self, call: &FunctionCall, group: u32) {
        if is_plain(call) {
            call.arguments.iter().for_each(|argument| self.value(&argument.value, group));
        }
    }

    /// A type's modifier may affect how a literal is read, and `date $1` is not valid.
    fn accepts_parameter(&self, cast: &TypeCast) -> bool {
        let is_prefixed = matches!(&cast.expr, Expr::Literal(literal)
            if cast.location < literal.location
                && !self.text[..literal.location as usize].trim_end().ends_with('('));
        !is_prefixed
            && cast.type_name.modifiers.is_empty()
            && cast.type_name.interval_fields.is_none()
    }
}
