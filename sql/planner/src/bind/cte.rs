//! WITH: plain, recursive and data-modifying queries.

use std::rc::Rc;

use syntax::ast;
use types::{SqlResult, SqlType, sqlstate};

use super::expressions::location_of;
use super::from::Source;
use super::scope::{Boundary, Level, ScopeColumn};
use super::select::BoundQuery;
use super::setops::item_locations;
use super::{Binder, VisibleCte, error, search_cycle, unsupported};
use crate::expression::Expr;
use crate::logical::{Bound, BoundCte, ColumnId, Logical, Output, Recursive};
use crate::walk::type_of;

/// What a WITH name stands for.
#[derive(Clone)]
pub enum CteKind {
    /// Bound once; whether it is computed once or put in place is decided when all uses are known.
    Shared { id: usize, columns: Vec<(String, SqlType)>, returns: bool },
    /// It uses columns of the query around it, or is NOT MATERIALIZED: bound anew at each use.
    Inline { table: Rc<ast::CommonTable>, recursive: bool, levels: usize, visible: usize },
    /// It uses columns of the query around it and is volatile.
    Buffered(Box<super::cte_buffers::CteBuffer>),
    /// The recursive name inside its own recursive term.
    Working {
        id: usize,
        columns: Vec<(String, SqlType)>,
        /// Of SEARCH and CYCLE: not part of `*` in the term.
        hidden: Vec<(String, SqlType)>,
        term: RecursiveTerm,
    },
    /// A member of WITH RECURSIVE that is bound when it is first needed. `visible` counts the names up to the last member.
    Pending { table: Rc<ast::CommonTable>, levels: usize, visible: usize },
    /// A member of WITH RECURSIVE that waits for another member to be bound.
    InProgress { location: u32 },
    /// The name in a part of its own query where it must not appear.
    Forbidden { place: &'static str },
    /// The name inside a query that is no UNION: where the WITH query stands.
    Malformed { location: u32 },
}

/// Where a recursive term began, against which the place of a reference to itself is judged.
#[derive(Clone, Copy)]
pub struct RecursiveTerm {
    levels: usize,
    nullable: usize,
    intersected: usize,
    excepted: usize,
}

impl Binder<'_> {
    pub fn with_ctes<T>(
        &mut self,
        with: Option<&ast::With>,
        run: impl FnOnce(&mut Self) -> SqlResult<T>,
    ) -> SqlResult<T> {
        let before = self.ctes.len();
        if let Some(with) = with {
            for (position, table) in with.tables.iter().enumerate() {
                if !self.levels.is_empty() && !matches!(*table.statement, ast::Statement::Query(_))
                {
                    return Err(unsupported(
                        "WITH clause containing a data-modifying statement must be at the top level",
                        table.location,
                    ));
                }
                if self.ctes[before..].iter().any(|known| known.name == table.name) {
                    return Err(error(
                        sqlstate::DUPLICATE_ALIAS,
                        format!("WITH query name \"{}\" specified more than once", table.name),
                        table.location,
                    ));
                }
                if with.recursive {
                    let kind = CteKind::Pending {
                        table: Rc::new(table.clone()),
                        levels: self.levels.len(),
                        visible: before + with.tables.len(),
                    };
                    self.ctes.push(VisibleCte { name: table.name.clone(), kind });
                    continue;
                }
                let later = with.tables[position + 1..].iter();
                let coming = self.coming_ctes.len();
                self.coming_ctes.extend(later.map(|later| later.name.clone()));
                let kind = self.common_table(table, false);
                self.coming_ctes.truncate(coming);
                let kind = kind?;
                self.ctes.push(VisibleCte { name: table.name.clone(), kind });
            }
        }
        for position in before..self.ctes.len() {
            self.bind_pending(position)?;
        }
        let result = run(self);
        self.ctes.truncate(before);
        result
    }

    /// Binds a member of WITH RECURSIVE in the scope of its WITH clause, unless it is bound already.
    fn bind_pending(&mut self, position: usize) -> SqlResult<()> {
        let CteKind::Pending { table, levels, visible } = self.ctes[position].kind.clone() else {
            return Ok(());
        };
        self.ctes[position].kind = CteKind::InProgress { location: table.location };
        // An aggregate of an outer query is bound without the levels inside it.
        let inner_levels = self.levels.split_off(levels.min(self.levels.len()));
        let inner_names = self.ctes.split_off(visible);
        let written_row = std::mem::take(&mut self.written_row);
        let kind = self.common_table(&table, true);
        self.written_row = written_row;
        self.ctes.truncate(visible);
        self.ctes.extend(inner_names);
        self.levels.extend(inner_levels);
        self.ctes[position].kind = kind?;
        Ok(())
    }

    fn common_table(&mut self, table: &ast::CommonTable, recursive: bool) -> SqlResult<CteKind> {
        if let ast::Statement::Query(query) = &*table.statement {
            super::select::refuse_into(query)?;
        }
        let working_uses = self.columns.working_uses.clone();
        let mut level = Level::new(Boundary::SubPlan(Vec::new()));
        level.of_with = true;
        self.levels.push(level);
        let bound = self.nested(|binder| binder.common_statement(table, recursive));
        let level = self.levels.pop();
        let mut bound = bound?;
        if let Some(Boundary::SubPlan(parameters)) = level.map(|level| level.boundary)
            && !parameters.is_empty()
        {
            if !recursive
                && let Bound::Query { mut input, outputs } = bound
                && crate::tree::is_volatile(&mut input, &mut self.columns.subqueries)
            {
                let columns = outputs
                    .iter()
                    .map(|output| (output.name.clone(), self.columns.facts[output.id].ty));
                let mut columns: Vec<_> = columns.collect();
                rename(&mut columns, table)?;
                let buffer = self.buffer(BoundQuery { input, outputs }, parameters, columns);
                return Ok(CteKind::Buffered(Box::new(buffer)));
            }
            return Ok(CteKind::Inline {
                table: Rc::new(table.clone()),
                recursive,
                levels: self.levels.len(),
                visible: self.ctes.len(),
            });
        }
        let modifies = !matches!(bound, Bound::Query { .. });
        let returns = !bound.outputs().is_empty() || !modifies;
        let mut columns: Vec<(String, SqlType)> = bound
            .outputs()
            .iter()
            .map(|output| (output.name.clone(), self.columns.facts[output.id].ty))
            .collect();
        rename(&mut columns, table)?;
        // A reference to an enclosing recursion may be bound only once.
        if table.materialized == Some(false)
            && !recursive
            && self.columns.working_uses.starts_with(&working_uses)
            && let Bound::Query { input, .. } = &mut bound
            && !crate::tree::is_volatile(input, &mut self.columns.subqueries)
        {
            return Ok(CteKind::Inline {
                table: Rc::new(table.clone()),
                recursive,
                levels: self.levels.len(),
                visible: self.ctes.len(),
            });
        }
        if let Bound::Query { outputs, .. } = &mut bound {
            for (output, column) in outputs.iter_mut().zip(&columns) {
                output.name.clone_from(&column.0);
            }
        }
        let materialized = table.materialized == Some(true);
        self.columns.ctes.push(BoundCte {
            name: table.name.clone(),
            bound,
            modifies,
            materialized,
        });
        Ok(CteKind::Shared { id: self.columns.ctes.len() - 1, columns, returns })
    }

    fn common_statement(&mut self, table: &ast::CommonTable, recursive: bool) -> SqlResult<Bound> {
        if !recursive {
            search_cycle::require_recursion(table)?;
            return self.statement(&table.statement);
        }
        if let ast::Statement::Query(query) = &*table.statement
            && let ast::QueryBody::SetOperation(operation) = &query.body
            && operation.operator == ast::SetOperator::Union
        {
            let parameters = self.parameters.clone();
            let kind = CteKind::Forbidden { place: "a subquery" };
            self.ctes.push(VisibleCte { name: table.name.clone(), kind });
            let first_cte = self.ctes.len();
            let bound = self.with_ctes(query.with.as_ref(), |binder| {
                let mut bound = binder.recursive(table, query, operation)?;
                if let Some(bound) = &mut bound {
                    binder.add_buffers(bound.input_mut(), first_cte);
                }
                Ok(bound)
            });
            self.ctes.pop();
            if let Some(bound) = bound? {
                return Ok(bound);
            }
            self.parameters = parameters;
        }
        search_cycle::require_recursion(table)?;
        let kind = CteKind::Malformed { location: table.location };
        self.ctes.push(VisibleCte { name: table.name.clone(), kind });
        let bound = self.statement(&table.statement);
        self.ctes.pop();
        bound
    }

    fn arm_query(&mut self, body: &ast::QueryBody) -> SqlResult<BoundQuery> {
        let query = ast::Query {
            with: None,
            body: body.clone(),
            order_by: Vec::new(),
            limit: None,
            offset: None,
            locking: Vec::new(),
            location: 0,
        };
        self.query(&query, false)
    }

    /// Binds a UNION as a recursion; `None` if it does not name itself.
    fn recursive(
        &mut self,
        table: &ast::CommonTable,
        query: &ast::Query,
        operation: &ast::SetOperation,
    ) -> SqlResult<Option<Bound>> {
        let kind = CteKind::Forbidden { place: "its non-recursive term" };
        self.ctes.push(VisibleCte { name: table.name.clone(), kind });
        let start = self.arm_query(&operation.left);
        self.ctes.pop();
        let start = start?;
        let mut columns: Vec<(String, SqlType)> = start
            .outputs
            .iter()
            .map(|output| (output.name.clone(), self.columns.facts[output.id].ty))
            .collect();
        rename(&mut columns, table)?;
        // Later iterations may put records with other field types into these columns.
        for (_, ty) in &mut columns {
            if super::record_names::is_anonymous(ty.oid) {
                ty.modifier = super::record_names::names_only(ty.modifier);
            }
        }
        let names: Vec<String> = columns.iter().map(|column| column.0.clone()).collect();
        let extras = search_cycle::extras(table, &names)?;
        let mut hidden = Vec::new();
        let mut start_items = Vec::new();
        if !extras.is_empty() {
            search_cycle::require_plain_terms(operation)?;
            let ids = start.outputs.iter().map(|output| output.id);
            let term: Vec<_> = names.iter().cloned().zip(ids).collect();
            for (name, ty, item) in self.extras_at_start(&extras, &term)? {
                hidden.push((name, ty));
                start_items.push(item);
            }
        }
        let id = self.columns.working_tables;
        self.columns.working_tables += 1;
        let term = RecursiveTerm {
            levels: self.levels.len(),
            nullable: self.nullable_joins,
            intersected: self.intersections,
            excepted: self.exceptions,
        };
        self.columns.working_uses.push(0);
        self.columns.working_hidden.push(Vec::new());
        let kind = CteKind::Working { id, columns: columns.clone(), hidden: hidden.clone(), term };
        self.ctes.push(VisibleCte { name: table.name.clone(), kind });
        let first_inner = self.columns.ctes.len();
        let step = self.arm_query(&operation.right);
        self.ctes.pop();
        let mut step = step?;
        if self.columns.working_uses[id] == 0 {
            return Ok(None);
        }
        refuse_outer_clauses(query)?;
        if step.outputs.len() != columns.len() {
            return Err(error(
                sqlstate::SYNTAX_ERROR,
                "each UNION query must have the same number of columns",
                operation.location,
            ));
        }
        let mut casts = Vec::new();
        let written = item_locations(&operation.left, operation.location);
        for (position, (name, ty)) in columns.iter().enumerate() {
            let location = written.get(position).copied().unwrap_or(operation.location);
            let column = self.columns.column(step.outputs[position].id);
            let source = type_of(&column);
            let shown = |binder: &Binder<'_>, ty: SqlType| match ty.modifier {
                -1 => binder.type_name(ty.oid),
                modifier => types::builtin::format_type(ty.oid, modifier)
                    .unwrap_or_else(|| binder.type_name(ty.oid)),
            };
            // Of different modifiers the column of the union has none.
            let context = functions::CastContext::Implicit;
            let target = SqlType::new(ty.oid);
            let cast = self.try_coerce(column, target, context, operation.location)?;
            let overall = if cast.is_some() { target } else { source };
            let wrong = |binder: &Binder<'_>| {
                error(
                    sqlstate::DATATYPE_MISMATCH,
                    format!(
                        "recursive query \"{}\" column {} has type {} in non-recursive term but \
                         type {} overall",
                        table.name,
                        position + 1,
                        shown(binder, *ty),
                        shown(binder, overall)
                    ),
                    location,
                )
                .hint("Cast the output of the non-recursive term to the correct type.")
            };
            if ty.modifier >= 0
                && source.modifier != ty.modifier
                && !super::record_names::is_anonymous(ty.oid)
            {
                return Err(wrong(self));
            }
            match cast {
                Some(Expr::Column { .. }) => {}
                Some(cast) => {
                    let id = self.columns.add(name, *ty);
                    casts.push((id, cast));
                    step.outputs[position].id = id;
                }
                None => return Err(wrong(self)),
            }
        }
        let mut start_columns: Vec<ColumnId> =
            start.outputs.iter().map(|output| output.id).collect();
        let mut step_columns: Vec<ColumnId> = step.outputs.iter().map(|output| output.id).collect();
        let mut step_input = step.input.projected(casts);
        if !extras.is_empty() {
            let before = std::mem::take(&mut self.columns.working_hidden[id]);
            if before.is_empty() {
                search_cycle::require_recursion(table)?;
            }
            if !before.iter().all(|column| step_input.makes(*column)) {
                return Err(unsupported(
                    format!(
                        "with a SEARCH or CYCLE clause, the recursive reference to WITH query \
                         \"{}\" must be at the top level of its right-hand SELECT",
                        table.name
                    ),
                    0,
                ));
            }
            let before: Vec<_> = hidden.iter().map(|column| column.0.clone()).zip(before).collect();
            let term: Vec<_> = names.into_iter().zip(step_columns.iter().copied()).collect();
            let (input, added) = self.extras_of_step(&extras, step_input, &term, &before)?;
            step_input = input;
            step_columns.extend(added);
            start_columns.extend(start_items.iter().map(|item| item.0));
        }
        let shown = columns.iter().map(|_| true).chain(extras.shown()).collect::<Vec<bool>>();
        let all: Vec<Output> = columns
            .into_iter()
            .chain(hidden)
            .map(|(name, ty)| Output { id: self.columns.add(&name, ty), name })
            .collect();
        let node = Recursive {
            id,
            start: start.input.projected(start_items),
            start_columns,
            step: step_input,
            step_columns,
            distinct: !operation.all,
            dependent_ctes: self.ctes_reading(id, first_inner),
            columns: all.iter().map(|output| output.id).collect(),
        };
        let outputs = all.into_iter().zip(shown).filter(|(_, shown)| *shown);
        let outputs = outputs.map(|(output, _)| output).collect();
        Ok(Some(Bound::Query { input: Logical::Recursive(Box::new(node)), outputs }))
    }

    /// The WITH queries from id `first` on that read a working table, directly or through each other.
    fn ctes_reading(&mut self, working_table: usize, first: usize) -> Vec<usize> {
        let mut found = Vec::new();
        for (position, cte) in self.columns.ctes.iter_mut().enumerate().skip(first) {
            let mut reads = false;
            crate::tree::each_statement_node(
                &mut cte.bound,
                &mut self.columns.subqueries,
                &mut |node| {
                    reads |= matches!(&*node, Logical::WorkingTable { id, .. } if *id == working_table)
                        || matches!(&*node, Logical::Cte { id, .. } if found.contains(id));
                },
            );
            if reads {
                found.push(position);
            }
        }
        found
    }

    /// A table name that WITH made.
    pub fn cte_reference(
        &mut self,
        name: &str,
        table: &ast::TableReference,
    ) -> SqlResult<Option<Source>> {
        let Some(position) = self.ctes.iter().rposition(|known| known.name == name) else {
            return Ok(None);
        };
        let kind = self.ctes[position].kind.clone();
        let query = match kind {
            CteKind::Buffered(buffer) => self.read_buffer(*buffer)?,
            CteKind::Pending { .. } => {
                self.bind_pending(position)?;
                return self.cte_reference(name, table);
            }
            CteKind::InProgress { location } => {
                return Err(unsupported(
                    "mutual recursion between WITH items is not implemented",
                    location,
                ));
            }
            CteKind::Shared { id, columns, returns } => {
                if !returns {
                    return Err(unsupported(
                        format!("WITH query \"{name}\" does not have a RETURNING clause"),
                        table.location,
                    ));
                }
                let outputs = self.fresh(columns);
                let columns = outputs.iter().map(|output| output.id).collect();
                BoundQuery { input: Logical::Cte { id, columns }, outputs }
            }
            CteKind::Working { id, columns, hidden, term } => {
                self.check_recursive_use(name, id, term, table.location)?;
                self.level().self_reference = true;
                let outputs = self.fresh(columns);
                let hidden = self.fresh(hidden);
                let qualifier = table.alias.as_ref().map_or(name, |alias| alias.name.as_str());
                for output in &hidden {
                    let column = ScopeColumn {
                        name: output.name.clone(),
                        expr: self.columns.column(output.id),
                    };
                    self.level().unlisted.push((qualifier.to_owned(), column));
                }
                let hidden: Vec<ColumnId> = hidden.into_iter().map(|output| output.id).collect();
                let columns =
                    outputs.iter().map(|output| output.id).chain(hidden.iter().copied()).collect();
                self.columns.working_hidden[id] = hidden;
                BoundQuery { input: Logical::WorkingTable { id, columns }, outputs }
            }
            CteKind::Malformed { location } => {
                return Err(error(
                    sqlstate::INVALID_RECURSION,
                    format!(
                        "recursive query \"{name}\" does not have the form non-recursive-term \
                         UNION [ALL] recursive-term"
                    ),
                    location,
                ));
            }
            CteKind::Forbidden { place } => {
                return Err(error(
                    sqlstate::INVALID_RECURSION,
                    format!(
                        "recursive reference to query \"{name}\" must not appear within {place}"
                    ),
                    table.location,
                ));
            }
            CteKind::Inline { table: common, recursive, levels, visible } => {
                let later = self.ctes.split_off(visible);
                let levels = levels.min(self.levels.len());
                let hidden: Vec<bool> = self.levels[levels..]
                    .iter_mut()
                    .map(|level| std::mem::replace(&mut level.hidden, true))
                    .collect();
                let bound =
                    self.nested(|binder| match binder.common_statement(&common, recursive)? {
                        Bound::Query { input, outputs } => Ok(BoundQuery { input, outputs }),
                        _ => Err(unsupported(
                            "a data-modifying WITH query cannot refer to outer columns",
                            common.location,
                        )),
                    });
                for (level, hidden) in self.levels[levels..].iter_mut().zip(hidden) {
                    level.hidden = hidden;
                }
                self.ctes.extend(later);
                let mut bound = bound?;
                for (output, name) in bound.outputs.iter_mut().zip(&common.columns) {
                    output.name.clone_from(name);
                }
                bound
            }
        };
        self.named_query(query, table.alias.as_ref(), name).map(Some)
    }

    /// A recursive term may name itself once, and only where each of its rows counts by itself.
    fn check_recursive_use(
        &mut self,
        name: &str,
        id: usize,
        term: RecursiveTerm,
        location: u32,
    ) -> SqlResult<()> {
        let in_subquery = self.levels[term.levels..]
            .iter()
            .any(|level| !level.of_with && matches!(level.boundary, Boundary::SubPlan(_)));
        let place = if in_subquery {
            "within a subquery"
        } else if self.nullable_joins > term.nullable {
            "within an outer join"
        } else if self.intersections > term.intersected {
            "within INTERSECT"
        } else if self.exceptions > term.excepted {
            "within EXCEPT"
        } else if self.columns.working_uses[id] > 0 {
            "more than once"
        } else {
            self.columns.working_uses[id] += 1;
            return Ok(());
        };
        Err(error(
            sqlstate::INVALID_RECURSION,
            format!("recursive reference to query \"{name}\" must not appear {place}"),
            location,
        ))
    }

    fn fresh(&mut self, columns: Vec<(String, SqlType)>) -> Vec<Output> {
        columns
            .into_iter()
            .map(|(name, ty)| Output { id: self.columns.add(&name, ty), name })
            .collect()
    }
}

fn rename(columns: &mut [(String, SqlType)], table: &ast::CommonTable) -> SqlResult<()> {
    if table.columns.len() > columns.len() {
        return Err(error(
            sqlstate::INVALID_COLUMN_REFERENCE,
            format!(
                "WITH query \"{}\" has {} columns available but {} columns specified",
                table.name,
                columns.len(),
                table.columns.len()
            ),
            table.location,
        ));
    }
    for (column, name) in columns.iter_mut().zip(&table.columns) {
        column.0.clone_from(name);
    }
    Ok(())
}

fn refuse_outer_clauses(query: &ast::Query) -> SqlResult<()> {
    let (clause, location) = if let Some(key) = query.order_by.first() {
        ("ORDER BY", key.location)
    } else if let Some(offset) = &query.offset {
        ("OFFSET", location_of(offset))
    } else if let Some(limit) = &query.limit {
        ("LIMIT", limit.count.as_ref().map_or(query.location, location_of))
    } else if !query.locking.is_empty() {
        ("FOR UPDATE/SHARE", 0)
    } else {
        return Ok(());
    };
    Err(unsupported(format!("{clause} in a recursive query is not implemented"), location))
}
