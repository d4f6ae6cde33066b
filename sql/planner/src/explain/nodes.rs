//! Converts a plan to the tree that EXPLAIN prints, with PostgreSQL's node names and properties.

use std::sync::Arc;

use catalog::{Index, IndexKey, Relation};
use protocol::storage::Direction;

use super::deparse::{expression, sort_keys};
use crate::expression::{Aggregate, Expr, SortKey, WindowCall};
use crate::plan::{
    AggregateNode, BitmapSource, ConflictAction, EqualTo, Estimate, HashJoin, HashJoinMode,
    IndexJoin, IndexRange, Insert, JoinKind, MergeJoin, Operator, Plan, ProjectSetItem, Scan,
    ScanColumn, SetCall, SetKind, Statement, Target,
};
use crate::walk;

/// One node of the tree that is printed.
pub struct Node<'p> {
    /// The plan node whose output rows this EXPLAIN node reports. When EXPLAIN merges filters and
    /// projections into the node below them, this field holds the topmost of the merged plan nodes.
    pub plan: Option<&'p Plan>,
    /// The plan node that supplies this EXPLAIN node's counts of storage reads and filtered rows.
    /// If several plan nodes are merged into this EXPLAIN node, the lowest of them supplies the
    /// counts.
    pub reader: Option<&'p Plan>,
    pub name: String,
    /// The text that follows the node's name in the text format, such as `using i on t`.
    pub suffix: String,
    /// The fields that the structured formats (JSON, YAML, XML) show instead of `suffix`.
    pub facts: Vec<(&'static str, String)>,
    pub properties: Vec<(&'static str, String)>,
    /// The partitions that the statement modifies. EXPLAIN lists them below the node's name.
    pub targets: Vec<String>,
    pub estimate: Estimate,
    /// The node's inputs. Each may have a heading, such as `CTE x` or `SubPlan 1`, that the text
    /// format prints above it.
    pub children: Vec<(Option<String>, Node<'p>)>,
    pub outputs: Vec<String>,
}

pub fn statement(statement: &Statement, remote_nodes: Option<usize>) -> Node<'_> {
    let names: Vec<String> = statement.ctes.iter().map(|cte| cte.name.clone()).collect();
    let mut writer =
        Writer { ctes: names, subplans: Vec::new(), qualifies_columns: false, remote_nodes };
    let tables = count_tables(&statement.root);
    writer.qualifies_columns = tables > 1;
    let mut ctes = Vec::new();
    for cte in statement.ctes.iter().filter(|cte| !cte.name.is_empty()) {
        ctes.push((Some(format!("CTE {}", cte.name)), writer.node(&cte.plan)));
    }
    let mut root = writer.node(&statement.root);
    ctes.append(&mut root.children);
    root.children = ctes;
    root
}

fn count_tables(plan: &Plan) -> usize {
    limits::check();
    match &plan.operator {
        Operator::Scan(_)
        | Operator::VirtualScan { .. }
        | Operator::CteScan { .. }
        | Operator::FunctionScan { .. }
        | Operator::WorkingTable { .. } => 1,
        Operator::IndexJoin(join) => 1 + count_tables(&join.left),
        Operator::NestedLoop(join) => count_tables(&join.left) + count_tables(&join.right),
        Operator::HashJoin(join) if is_search(join) => count_tables(&join.right),
        Operator::HashJoin(join) => count_tables(&join.left) + count_tables(&join.right),
        Operator::MergeJoin(join) => count_tables(&join.left) + count_tables(&join.right),
        Operator::Append { inputs, .. } => inputs.iter().map(count_tables).max().unwrap_or(0),
        Operator::Filter { input, .. }
        | Operator::Project { input, .. }
        | Operator::ProjectSet { input, .. }
        | Operator::Sort { input, .. }
        | Operator::TopN { input, .. }
        | Operator::Limit { input, .. }
        | Operator::Distinct { input }
        | Operator::DistinctOn { input, .. }
        | Operator::Window { input, .. }
        | Operator::Materialize { input }
        | Operator::LockRows { input, .. } => count_tables(input),
        Operator::Aggregate(node) => count_tables(&node.input),
        Operator::Insert(node) => count_tables(&node.input),
        Operator::Update(node) => count_tables(&node.input),
        Operator::Delete(node) => count_tables(&node.input),
        Operator::Merge(node) => count_tables(&node.input),
        _ => 1,
    }
}

/// Whether a hash join searches its right side by outer values, and has no left side of its own.
fn is_search(join: &HashJoin) -> bool {
    matches!(join.mode, HashJoinMode::KeepsTable { .. })
        && join.kind == JoinKind::Inner
        && join.left.columns.is_empty()
        && matches!(&join.left.operator, Operator::Values { rows } if rows.len() == 1)
}

struct Writer {
    ctes: Vec<String>,
    /// The subplans printed so far. Several expressions may share one subplan.
    subplans: Vec<*const Plan>,
    /// Whether column names are printed with their table's name. This is the case if the plan reads
    /// several tables.
    qualifies_columns: bool,
    remote_nodes: Option<usize>,
}

fn leaf<'p>(name: &str, suffix: String, estimate: Estimate) -> Node<'p> {
    Node {
        plan: None,
        reader: None,
        name: name.to_owned(),
        suffix,
        facts: Vec::new(),
        properties: Vec::new(),
        targets: Vec::new(),
        estimate,
        children: Vec::new(),
        outputs: Vec::new(),
    }
}

fn over<'p>(name: &str, plan: &'p Plan, input: Node<'p>) -> Node<'p> {
    let mut node = leaf(name, String::new(), plan.estimate);
    node.outputs.clone_from(&input.outputs);
    node.children.push((None, input));
    node
}

fn sort_over<'p>(plan: &'p Plan, input: Node<'p>, keys: &[SortKey], presorted: usize) -> Node<'p> {
    let mut node = over(if presorted > 0 { "Incremental Sort" } else { "Sort" }, plan, input);
    node.properties.push(("Sort Key", sort_keys(keys, &node.outputs)));
    if presorted > 0 {
        node.properties.push(("Presorted Key", sort_keys(&keys[..presorted], &node.outputs)));
    }
    node
}

impl Writer {
    /// Adds the subqueries of the expressions to the node's children.
    fn subplans<'p>(&mut self, exprs: &[&'p Expr], node: &mut Node<'p>) {
        limits::check();
        fn collect<'e>(expr: &'e Expr, found: &mut Vec<&'e crate::expression::SubPlan>) {
            limits::check();
            if let Expr::SubPlan(plan) = expr {
                found.push(plan);
            }
            walk::children(expr, &mut |child| collect(child, found));
        }
        let mut found = Vec::new();
        for expr in exprs {
            collect(expr, &mut found);
        }
        for plan in found {
            if self.subplans.contains(&Arc::as_ptr(&plan.plan)) {
                continue;
            }
            self.subplans.push(Arc::as_ptr(&plan.plan));
            let label = if plan.parameters.is_empty() { "InitPlan" } else { "SubPlan" };
            let label = format!("{label} {}", self.subplans.len());
            let inner = self.node(&plan.plan);
            node.children.push((Some(label), inner));
        }
    }

    fn node<'p>(&mut self, plan: &'p Plan) -> Node<'p> {
        limits::check();
        let mut node = self.operator_node(plan);
        node.plan = Some(plan);
        node.reader.get_or_insert(plan);
        let mut exprs: Vec<&Expr> = Vec::new();
        match &plan.operator {
            Operator::Values { rows } => exprs.extend(rows.iter().flatten()),
            Operator::Filter { condition, .. } => exprs.push(condition),
            Operator::Project { expressions, .. } => exprs.extend(expressions),
            Operator::NestedLoop(join) => {
                exprs.extend(join.parameters.iter().map(|pair| &pair.1).chain(&join.condition));
            }
            Operator::HashJoin(join) => {
                exprs.extend(join.left_keys.iter().chain(&join.right_keys).chain(&join.condition));
            }
            Operator::Aggregate(node) => {
                let calls = node.aggregates.iter();
                let inputs = calls.flat_map(|call| call.arguments.iter().chain(&call.filter));
                exprs.extend(node.keys.iter().chain(inputs));
            }
            Operator::Update(update) => exprs.extend(update.assignments.iter().map(|pair| &pair.1)),
            _ => {}
        }
        self.subplans(&exprs, &mut node);
        node
    }

    /// Builds the EXPLAIN node for the plan's operator. The subqueries in the operator's
    /// expressions are not included.
    fn operator_node<'p>(&mut self, plan: &'p Plan) -> Node<'p> {
        let estimate = plan.estimate;
        match &plan.operator {
            Operator::Values { rows } => values(rows, plan),
            Operator::Scan(scan) => self.scan(scan, estimate, &[]),
            Operator::VirtualScan { relation, columns, filter, .. } => {
                self.virtual_scan(relation, columns, filter.as_ref(), estimate)
            }
            Operator::Filter { input, condition, one_time, .. } => {
                self.filter(plan, input, condition, *one_time)
            }
            Operator::Project { input, expressions } => {
                let mut node = self.node(input);
                node.outputs =
                    expressions.iter().map(|expr| expression(expr, &node.outputs)).collect();
                node.estimate = estimate;
                node
            }
            Operator::ProjectSet { input, items } => self.project_set(plan, input, items),
            Operator::FunctionScan { functions, .. } => self.function_scan(plan, functions),
            Operator::Sort { input, keys, presorted } => {
                sort_over(plan, self.node(input), keys, *presorted)
            }
            Operator::TopN { input, keys, presorted, .. } => {
                // Show the top-N sort as PostgreSQL does: as a Limit node over a Sort node.
                let mut sort = sort_over(plan, self.node(input), keys, *presorted);
                sort.estimate.rows = input.estimate.rows;
                sort.plan = Some(plan);
                over("Limit", plan, sort)
            }
            Operator::Limit { input, .. } => self.above("Limit", plan, input),
            Operator::Distinct { input } => {
                let mut node = self.above("HashAggregate", plan, input);
                node.properties.push(("Group Key", node.outputs.join(", ")));
                node
            }
            Operator::DistinctOn { input, .. } => self.above("Unique", plan, input),
            Operator::Aggregate(aggregate) => self.aggregate(plan, aggregate),
            Operator::Window { input, calls, .. } => self.window(plan, input, calls),
            Operator::NestedLoop(join) => {
                let sides = [self.node(&join.left), self.node(&join.right)];
                join_node("Nested Loop", join.kind, sides, None, join.condition.as_ref(), estimate)
            }
            Operator::HashJoin(join) if is_search(join) => self.hash_search(join, estimate),
            Operator::HashJoin(join) => self.hash_join(join, estimate),
            Operator::MergeJoin(join) => self.merge_join(join, estimate),
            Operator::IndexJoin(join) => self.index_join(join, estimate),
            Operator::SetOperation { left, right, kind, all } => {
                self.set_operation([left, right], *kind, *all, estimate)
            }
            Operator::Append { inputs, order, .. } => self.append(plan, inputs, order),
            Operator::Recursive { start, step, .. } => {
                let start = self.node(start);
                let step = self.node(step);
                let mut node = leaf("Recursive Union", String::new(), estimate);
                node.outputs = column_names(plan);
                node.children = vec![(None, start), (None, step)];
                node
            }
            Operator::WorkingTable { .. } => {
                let mut node = leaf("WorkTable Scan", String::new(), estimate);
                node.outputs = column_names(plan);
                node
            }
            Operator::CteScan { id } => self.cte_scan(plan, *id),
            Operator::Materialize { input } => self.above("Materialize", plan, input),
            Operator::LockRows { input, .. } => self.above("LockRows", plan, input),
            Operator::Insert(insert) => self.insert(plan, insert),
            Operator::Update(node) => self.modify_rows("Update", plan, &node.target, &node.input),
            Operator::Delete(node) => self.modify_rows("Delete", plan, &node.target, &node.input),
            Operator::Merge(merge) => self.modification("Merge", plan, &merge.target, &merge.input),
        }
    }

    /// Builds the node of an operator with one input. Its output columns are initially those of the
    /// input.
    fn above<'p>(&mut self, name: &str, plan: &'p Plan, input: &'p Plan) -> Node<'p> {
        over(name, plan, self.node(input))
    }

    fn function_scan<'p>(&self, plan: &Plan, functions: &[SetCall]) -> Node<'p> {
        let name = functions.first().map_or("function", |call| &*call.function.name);
        let mut node = leaf("Function Scan", format!(" on {name}"), plan.estimate);
        node.facts.push(("Function Name", name.to_owned()));
        node.outputs =
            plan.columns.iter().map(|column| self.qualified(name, &column.name)).collect();
        node
    }

    fn cte_scan<'p>(&self, plan: &Plan, id: usize) -> Node<'p> {
        let name = self.ctes.get(id).cloned().unwrap_or_default();
        let mut node = leaf("CTE Scan", format!(" on {name}"), plan.estimate);
        node.facts.push(("CTE Name", name.clone()));
        node.outputs =
            plan.columns.iter().map(|column| self.qualified(&name, &column.name)).collect();
        node
    }

    fn virtual_scan<'p>(
        &self,
        relation: &Relation,
        columns: &[usize],
        filter: Option<&Expr>,
        estimate: Estimate,
    ) -> Node<'p> {
        let mut node = leaf("Seq Scan", format!(" on {}", relation.name), estimate);
        node.facts.push(("Relation Name", relation.name.clone()));
        let name = |index: usize| match relation.columns.get(index) {
            Some(column) => column.name.as_str(),
            None => crate::logical::SYSTEM_COLUMNS[index - relation.columns.len()].0,
        };
        node.outputs =
            columns.iter().map(|index| self.qualified(&relation.name, name(*index))).collect();
        if let Some(filter) = filter {
            node.properties.push(("Filter", expression(filter, &node.outputs)));
        }
        node
    }

    fn filter<'p>(
        &mut self,
        plan: &'p Plan,
        input: &'p Plan,
        condition: &Expr,
        one_time: bool,
    ) -> Node<'p> {
        let inner = self.node(input);
        let text = expression(condition, &inner.outputs);
        if one_time {
            let is_row = matches!(input.operator, Operator::Values { .. });
            if is_row {
                let mut node = inner;
                node.properties.push(("One-Time Filter", text));
                return node;
            }
            let mut node = over("Result", plan, inner);
            node.properties.push(("One-Time Filter", text));
            return node;
        }
        // As in PostgreSQL, a filter gets no EXPLAIN node of its own. Its condition is shown on the
        // input's node, combined with any filter of that node.
        let mut node = inner;
        let own = match &input.operator {
            Operator::Scan(scan) if scan.bitmap.is_none() => scan.filter.as_ref(),
            _ => None,
        };
        let known = node.properties.iter_mut().find(|(name, _)| *name == "Filter");
        match (known, own) {
            (Some((_, shown)), Some(own)) => {
                let mut terms = Vec::new();
                walk::conjuncts(own.clone(), &mut terms);
                walk::conjuncts(condition.clone(), &mut terms);
                *shown = expression(&Expr::And(terms), &node.outputs);
            }
            (Some((_, shown)), None) => *shown = format!("({shown} AND {text})"),
            (None, _) => node.properties.push(("Filter", text)),
        }
        node.estimate = plan.estimate;
        node
    }

    fn project_set<'p>(
        &mut self,
        plan: &'p Plan,
        input: &'p Plan,
        items: &[ProjectSetItem],
    ) -> Node<'p> {
        let inner = self.node(input);
        let mut node = over("ProjectSet", plan, inner);
        let inputs = node.outputs.clone();
        node.outputs = items
            .iter()
            .map(|item| match item {
                ProjectSetItem::Plain(expr) => expression(expr, &inputs),
                ProjectSetItem::Set(call) => call_text(call, &inputs),
            })
            .collect();
        node
    }

    fn aggregate<'p>(&mut self, plan: &'p Plan, aggregate: &'p AggregateNode) -> Node<'p> {
        let inner = self.node(&aggregate.input);
        let name = if aggregate.keys.is_empty() {
            "Aggregate"
        } else if aggregate.sets.len() > 1 {
            "MixedAggregate"
        } else if aggregate.sorted {
            "GroupAggregate"
        } else {
            "HashAggregate"
        };
        let mut node = over(name, plan, inner);
        let inputs = node.outputs.clone();
        let keys: Vec<String> = aggregate.keys.iter().map(|key| expression(key, &inputs)).collect();
        if aggregate.sets.len() > 1 {
            for set in &aggregate.sets {
                let names: Vec<&str> = set.iter().map(|index| keys[*index].as_str()).collect();
                let shown = if names.is_empty() { "()".to_owned() } else { names.join(", ") };
                node.properties.push(("Group Key", shown));
            }
        } else if !keys.is_empty() {
            node.properties.push(("Group Key", keys.join(", ")));
        }
        node.outputs = keys;
        node.outputs.extend(aggregate.aggregates.iter().map(|call| aggregate_text(call, &inputs)));
        if aggregate.with_grouping_mask {
            node.outputs.push("GROUPING".to_owned());
        }
        if aggregate.marks_failed_groups {
            node.outputs.push("FAILED".to_owned());
        }
        node
    }

    fn window<'p>(&mut self, plan: &'p Plan, input: &'p Plan, calls: &[WindowCall]) -> Node<'p> {
        let inner = self.node(input);
        let mut node = over("WindowAgg", plan, inner);
        let inputs = node.outputs.clone();
        node.outputs.extend(calls.iter().map(|call| {
            let arguments: Vec<String> =
                call.arguments.iter().map(|expr| expression(expr, &inputs)).collect();
            format!("{}({}) OVER (?)", call.function.name, arguments.join(", "))
        }));
        node
    }

    fn hash_join<'p>(&mut self, join: &'p HashJoin, estimate: Estimate) -> Node<'p> {
        let (left, right) = (self.node(&join.left), self.node(&join.right));
        let keys = hash_condition(join, &left, &right);
        let is_kept = matches!(join.mode, HashJoinMode::KeepsTable { .. });
        let (method, store) = match (keys.is_some(), is_kept) {
            (true, true) => ("Hash Join", "Kept Hash"),
            (true, false) => ("Hash Join", "Hash"),
            (false, _) => ("Nested Loop", "Materialize"),
        };
        let mut hash = over(store, &join.right, right);
        hash.estimate.startup_cost = hash.estimate.total_cost;
        let mut node =
            join_node(method, join.kind, [left, hash], keys, join.condition.as_ref(), estimate);
        match join.mode {
            HashJoinMode::RightSemi => "Hash Right Semi Join".clone_into(&mut node.name),
            HashJoinMode::RightAnti => "Hash Right Anti Join".clone_into(&mut node.name),
            HashJoinMode::Plain | HashJoinMode::KeepsTable { .. } | HashJoinMode::OnDemand => {}
        }
        node
    }

    /// Builds the node of a search by outer values. If there is a direct plan, that is shown, with
    /// the hash table as its child.
    fn hash_search<'p>(&mut self, join: &'p HashJoin, estimate: Estimate) -> Node<'p> {
        let right = self.node(&join.right);
        let keys = hash_condition(join, &self.node(&join.left), &right);
        let mut hash =
            over(if keys.is_some() { "Kept Hash" } else { "Materialize" }, &join.right, right);
        hash.estimate = estimate;
        hash.properties.extend(keys);
        let filter = join.condition.as_ref().map(|condition| expression(condition, &hash.outputs));
        hash.properties.extend(filter.map(|filter| ("Filter", filter)));
        let HashJoinMode::KeepsTable { direct: Some(direct) } = &join.mode else { return hash };
        let mut node = self.node(direct);
        node.children.push((Some("SubPlan for later runs".to_owned()), hash));
        node
    }

    fn merge_join<'p>(&mut self, join: &'p MergeJoin, estimate: Estimate) -> Node<'p> {
        let (left, right) = (self.node(&join.left), self.node(&join.right));
        let keys = ("Merge Cond", keys_text(&join.left_keys, &left, &join.right_keys, &right));
        join_node(
            "Merge Join",
            join.kind,
            [left, right],
            Some(keys),
            join.condition.as_ref(),
            estimate,
        )
    }

    fn index_join<'p>(&mut self, join: &'p IndexJoin, estimate: Estimate) -> Node<'p> {
        let left = self.node(&join.left);
        let right = self.scan(&join.scan, Estimate { rows: 1.0, ..estimate }, &left.outputs);
        join_node("Nested Loop", join.kind, [left, right], None, join.condition.as_ref(), estimate)
    }

    fn set_operation<'p>(
        &mut self,
        [left, right]: [&'p Plan; 2],
        kind: SetKind,
        all: bool,
        estimate: Estimate,
    ) -> Node<'p> {
        let word = match kind {
            SetKind::Intersect => "HashSetOp Intersect",
            SetKind::Except => "HashSetOp Except",
            SetKind::Union => "HashSetOp Union",
        };
        let name = if all { format!("{word} All") } else { word.to_owned() };
        let left = self.node(left);
        let right = self.node(right);
        let mut node = leaf(&name, String::new(), estimate);
        node.outputs.clone_from(&left.outputs);
        node.children = vec![(None, left), (None, right)];
        node
    }

    fn append<'p>(&mut self, plan: &'p Plan, inputs: &'p [Plan], order: &[SortKey]) -> Node<'p> {
        let name = if order.is_empty() { "Append" } else { "Merge Append" };
        let mut node = leaf(name, String::new(), plan.estimate);
        for input in inputs {
            let child = self.node(input);
            node.children.push((None, child));
        }
        node.outputs = column_names(plan);
        if !order.is_empty() {
            node.properties.push(("Sort Key", sort_keys(order, &node.outputs)));
        }
        node
    }

    fn modification<'p>(
        &mut self,
        name: &str,
        plan: &'p Plan,
        target: &Target,
        input: &'p Plan,
    ) -> Node<'p> {
        let mut node = self.above(name, plan, input);
        node.suffix = format!(" on {}", target.relation.name);
        node.facts.push(("Operation", name.to_owned()));
        node.facts.push(("Relation Name", target.relation.name.clone()));
        node
    }

    /// Builds the EXPLAIN node of an UPDATE or DELETE, which also lists the partitions that it
    /// modifies.
    fn modify_rows<'p>(
        &mut self,
        name: &str,
        plan: &'p Plan,
        target: &Target,
        input: &'p Plan,
    ) -> Node<'p> {
        let mut node = self.modification(name, plan, target, input);
        node.targets = written_partitions(target, input);
        node
    }

    fn insert<'p>(&mut self, plan: &'p Plan, insert: &'p Insert) -> Node<'p> {
        let mut node = self.modification("Insert", plan, &insert.target, &insert.input);
        if let Some(conflict) = &insert.on_conflict {
            let action = match conflict.action {
                ConflictAction::Nothing => "NOTHING",
                ConflictAction::Update { .. } => "UPDATE",
            };
            node.properties.push(("Conflict Resolution", action.to_owned()));
            let names: Vec<String> = conflict
                .arbiters
                .iter()
                .map(|index| insert.target.relation.indexes[*index].name.clone())
                .collect();
            if !names.is_empty() {
                node.properties.push(("Conflict Arbiter Indexes", names.join(", ")));
            }
        }
        node
    }

    fn qualified(&self, table: &str, column: &str) -> String {
        if self.qualifies_columns { format!("{table}.{column}") } else { column.to_owned() }
    }

    fn scan<'p>(&mut self, scan: &'p Scan, estimate: Estimate, left: &[String]) -> Node<'p> {
        let relation = &scan.relation;
        let shown = match &scan.alias {
            Some(alias) => format!("{} {alias}", relation.name),
            None => relation.name.clone(),
        };
        let alias = scan.alias.as_deref().unwrap_or(&relation.name);
        let backward = if scan.direction == Direction::Descending { " Backward" } else { "" };
        let mut node = match scan.index {
            None if scan.bitmap.is_some() => {
                leaf("Bitmap Heap Scan", format!(" on {shown}"), estimate)
            }
            None => {
                let is_one = scan.ranges.first().is_some_and(|range| range.row.is_some());
                let name = if is_one { "Tid Scan" } else { "Seq Scan" };
                leaf(name, format!(" on {shown}"), estimate)
            }
            Some(index) => {
                let name = if scan.index_only { "Index Only Scan" } else { "Index Scan" };
                let index = &relation.indexes[index].name;
                let mut node = leaf(name, format!("{backward} using {index} on {shown}"), estimate);
                node.facts.push(("Index Name", index.clone()));
                node
            }
        };
        node.facts.push(("Relation Name", relation.name.clone()));
        node.facts.push(("Alias", alias.to_owned()));
        node.outputs = scan
            .columns
            .iter()
            .map(|column| match column {
                ScanColumn::Attribute(index) => {
                    self.qualified(alias, &relation.columns[*index].name)
                }
                ScanColumn::RowKey => self.qualified(alias, "ctid"),
                ScanColumn::TableOid => self.qualified(alias, "tableoid"),
                ScanColumn::Xmin => self.qualified(alias, "xmin"),
                ScanColumn::Xmax => self.qualified(alias, "xmax"),
            })
            .collect();
        let index = scan.index.map(|index| &relation.indexes[index]).or(relation.primary_key());
        let conditions =
            scan.ranges.iter().filter_map(|range| range_text(relation, index?, range, left));
        let condition = joined(conditions.collect(), " OR ");
        if let Some(row) = scan.ranges.first().and_then(|range| range.row.as_ref()) {
            let condition = format!("(ctid = {})", expression(row, left));
            node.properties.push(("TID Cond", condition));
        }
        node.properties.extend(condition.map(|condition| ("Index Cond", condition)));
        let values = scan.ranges.iter().flat_map(IndexRange::values);
        let values = values.chain(scan.nearest.iter().map(|nearest| &nearest.distance));
        self.subplans(&values.chain(&scan.filter).collect::<Vec<_>>(), &mut node);
        if let Some(nearest) = &scan.nearest {
            let distance = expression(&nearest.distance, &node.outputs);
            node.properties.push(("Order By", distance));
        }
        if let Some(bitmap) = &scan.bitmap {
            // Print the conditions of a bitmap scan with column names that are not qualified by
            // their table.
            let names: Vec<String> = scan
                .columns
                .iter()
                .map(|column| match column {
                    ScanColumn::Attribute(index) => relation.columns[*index].name.clone(),
                    ScanColumn::RowKey => "ctid".to_owned(),
                    ScanColumn::TableOid => "tableoid".to_owned(),
                    ScanColumn::Xmin => "xmin".to_owned(),
                    ScanColumn::Xmax => "xmax".to_owned(),
                })
                .collect();
            let text = |expr: &Expr| expression(expr, &names);
            let recheck = text(&bitmap.recheck);
            let filter = bitmap.rest.as_ref().map(text);
            let child = bitmap_node(scan, &bitmap.source, &names);
            node.properties.push(("Recheck Cond", recheck));
            node.properties.extend(filter.map(|filter| ("Filter", filter)));
            node.children.push((None, child));
        } else if let Some(filter) = &scan.filter {
            node.properties.push(("Filter", expression(filter, &node.outputs)));
        }
        node.properties
            .extend(self.remote_nodes.into_iter().flat_map(|all| nodes_asked(scan, all)));
        node
    }
}

/// The most other nodes that one execution of the scan asks, if a scan of all slots asks `all`.
fn nodes_asked(scan: &Scan, all: usize) -> impl Iterator<Item = (&'static str, String)> {
    let slots = crate::scanned_slots::slots_read(scan);
    let counts = [("Remote Nodes", Some(slots.searched)), ("Remote Nodes for Rows", slots.fetched)];
    counts.into_iter().filter_map(move |(name, slots)| Some((name, slots?.min(all).to_string())))
}

fn range_text(
    relation: &Relation,
    index: &Index,
    range: &IndexRange,
    left: &[String],
) -> Option<String> {
    let mut terms = Vec::new();
    let name = |position: usize| match index.columns.get(position).map(|column| &column.key) {
        Some(IndexKey::Column(number)) => relation.columns[*number as usize - 1].name.clone(),
        Some(IndexKey::Expression { sql, .. }) => catalog::bound::key_label(sql),
        None => String::new(),
    };
    let shown = |position: usize, value: &Expr| match index.columns.get(position) {
        Some(column) if column.sort_key.iter().any(|format| format.has_string()) => {
            super::deparse::sort_key(value, left)
        }
        _ => expression(value, left),
    };
    for (position, to) in range.equal.iter().enumerate() {
        let column = name(position);
        terms.push(match to {
            EqualTo::Each => continue,
            EqualTo::Value(value) => format!("({column} = {})", shown(position, value)),
            EqualTo::AnyOf(array) => {
                format!("({column} = ANY ({}))", expression(array, left))
            }
            EqualTo::IsNull => format!("({column} IS NULL)"),
        });
    }
    let column = name(range.equal.len());
    if let Some(low) = &range.low {
        let sign = if low.inclusive { ">=" } else { ">" };
        terms.push(format!("({column} {sign} {})", shown(range.equal.len(), &low.value)));
    }
    if let Some(high) = &range.high {
        let sign = if high.inclusive { "<=" } else { "<" };
        terms.push(format!("({column} {sign} {})", shown(range.equal.len(), &high.value)));
    }
    if range.not_null {
        terms.push(format!("({column} IS NOT NULL)"));
    }
    joined(terms, " AND ")
}

fn joined(mut terms: Vec<String>, separator: &str) -> Option<String> {
    if terms.len() > 1 { Some(format!("({})", terms.join(separator))) } else { terms.pop() }
}

/// The partitions that an UPDATE or DELETE scans, each with its alias, as EXPLAIN lists them.
fn written_partitions(target: &Target, input: &Plan) -> Vec<String> {
    fn scans<'p>(plan: &'p Plan, found: &mut Vec<&'p Scan>) {
        limits::check();
        match &plan.operator {
            Operator::Scan(scan) => found.push(scan),
            Operator::Append { inputs, .. } => inputs.iter().for_each(|input| scans(input, found)),
            Operator::Filter { input, .. }
            | Operator::Project { input, .. }
            | Operator::Sort { input, .. }
            | Operator::Materialize { input } => scans(input, found),
            Operator::NestedLoop(join) => {
                scans(&join.left, found);
                scans(&join.right, found);
            }
            Operator::HashJoin(join) => {
                scans(&join.left, found);
                scans(&join.right, found);
            }
            Operator::MergeJoin(join) => {
                scans(&join.left, found);
                scans(&join.right, found);
            }
            Operator::IndexJoin(join) => scans(&join.left, found),
            _ => {}
        }
    }
    let Some(partitions) = &target.partitions else { return Vec::new() };
    let mut found = Vec::new();
    scans(input, &mut found);
    found.retain(|scan| partitions.leaves.iter().any(|leaf| leaf.oid == scan.relation.oid));
    let shown = found.into_iter().map(|scan| match &scan.alias {
        Some(alias) => format!("{} {alias}", scan.relation.name),
        None => scan.relation.name.clone(),
    });
    shown.collect()
}

/// The index nodes below a Bitmap Heap Scan.
fn bitmap_node<'p>(scan: &Scan, source: &BitmapSource, outputs: &[String]) -> Node<'p> {
    let estimate = crate::optimize::bitmap::estimate(source);
    let (name, parts) = match source {
        BitmapSource::Index { index, condition, .. }
        | BitmapSource::Ranges { index, condition, .. } => {
            let index = &scan.relation.indexes[*index].name;
            let mut node = leaf("Bitmap Index Scan", format!(" on {index}"), estimate);
            node.facts.push(("Index Name", index.clone()));
            node.properties.push(("Index Cond", expression(condition, outputs)));
            return node;
        }
        BitmapSource::And(parts) => ("BitmapAnd", parts),
        BitmapSource::Or(parts) => ("BitmapOr", parts),
    };
    let mut node = leaf(name, String::new(), estimate);
    node.children = parts.iter().map(|part| (None, bitmap_node(scan, part, outputs))).collect();
    node
}

fn values<'p>(rows: &[Vec<Expr>], plan: &Plan) -> Node<'p> {
    let estimate = plan.estimate;
    let mut node = if rows.len() == 1 {
        leaf("Result", String::new(), estimate)
    } else {
        leaf("Values Scan", " on \"*VALUES*\"".to_owned(), estimate)
    };
    node.outputs = match rows {
        [only] => only.iter().map(|expr| expression(expr, &[])).collect(),
        _ => (1..=plan.columns.len()).map(|number| format!("column{number}")).collect(),
    };
    node
}

fn column_names(plan: &Plan) -> Vec<String> {
    plan.columns.iter().map(|column| column.name.clone()).collect()
}

/// Builds the EXPLAIN node of a join. For a hash or merge join, `keys` is the property that shows
/// the join keys, as a label and a value.
fn join_node<'p>(
    method: &str,
    kind: JoinKind,
    [left, right]: [Node<'p>; 2],
    keys: Option<(&'static str, String)>,
    condition: Option<&Expr>,
    estimate: Estimate,
) -> Node<'p> {
    let mut node = leaf(&join_name(kind, method), String::new(), estimate);
    let both = [&left.outputs[..], &right.outputs].concat();
    node.properties.extend(keys);
    node.properties
        .extend(condition.map(|condition| ("Join Filter", expression(condition, &both))));
    node.outputs = match kind {
        JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => left.outputs.clone(),
        JoinKind::Inner | JoinKind::Left | JoinKind::Right | JoinKind::Full => both,
    };
    node.children = vec![(None, left), (None, right)];
    node
}

fn join_name(kind: JoinKind, base: &str) -> String {
    let word = match kind {
        JoinKind::Inner => return base.to_owned(),
        JoinKind::Left => "Left",
        JoinKind::Right => "Right",
        JoinKind::Full => "Full",
        JoinKind::Semi => "Semi",
        JoinKind::Anti | JoinKind::NullAwareAnti => "Anti",
    };
    match base {
        "Nested Loop" => format!("Nested Loop {word} Join"),
        other => format!("{} {word} Join", other.trim_end_matches(" Join")),
    }
}

fn hash_condition(
    join: &HashJoin,
    left: &Node<'_>,
    right: &Node<'_>,
) -> Option<(&'static str, String)> {
    let text = || ("Hash Cond", keys_text(&join.left_keys, left, &join.right_keys, right));
    (!join.left_keys.is_empty()).then(text)
}

fn keys_text(left_keys: &[Expr], left: &Node<'_>, right_keys: &[Expr], right: &Node<'_>) -> String {
    let terms: Vec<String> = left_keys
        .iter()
        .zip(right_keys)
        .map(|(a, b)| {
            format!("({} = {})", expression(a, &left.outputs), expression(b, &right.outputs))
        })
        .collect();
    match terms.as_slice() {
        [only] => only.clone(),
        _ => format!("({})", terms.join(" AND ")),
    }
}

fn call_text(call: &SetCall, inputs: &[String]) -> String {
    let arguments: Vec<String> =
        call.arguments.iter().map(|expr| expression(expr, inputs)).collect();
    format!("{}({})", call.function.name, arguments.join(", "))
}

fn aggregate_text(call: &Aggregate, inputs: &[String]) -> String {
    let arguments: Vec<String> =
        call.arguments.iter().map(|expr| expression(expr, inputs)).collect();
    let inner = if arguments.is_empty() { "*".to_owned() } else { arguments.join(", ") };
    let distinct = if call.distinct { "DISTINCT " } else { "" };
    format!("{}({distinct}{inner})", call.function.name)
}
