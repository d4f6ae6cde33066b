//! `Clone` for the planner's recursive trees. Unlike derived implementations, these check the
//! statement's resource limits. The checks are needed because a tree can be deep. A tree can also
//! grow exponentially, when nested rewrites each copy their operand.

use crate::expression::Expr;
use crate::logical::Logical;
use crate::plan::Plan;

impl Clone for Expr {
    fn clone(&self) -> Expr {
        limits::check();
        match self {
            Expr::Constant { value, ty } => Expr::Constant { value: value.clone(), ty: *ty },
            Expr::Column { index, ty } => Expr::Column { index: *index, ty: *ty },
            Expr::Parameter { number, ty } => Expr::Parameter { number: *number, ty: *ty },
            Expr::ExecParameter { id, ty } => Expr::ExecParameter { id: *id, ty: *ty },
            Expr::Call(inner) => Expr::Call(inner.clone()),
            Expr::And(inner) => Expr::And(inner.clone()),
            Expr::Or(inner) => Expr::Or(inner.clone()),
            Expr::Not(inner) => Expr::Not(inner.clone()),
            Expr::IsNull { operand, negated } => {
                Expr::IsNull { operand: operand.clone(), negated: *negated }
            }
            Expr::BooleanTest { operand, value, negated } => {
                Expr::BooleanTest { operand: operand.clone(), value: *value, negated: *negated }
            }
            Expr::Distinct { left, right, equal, negated } => Expr::Distinct {
                left: left.clone(),
                right: right.clone(),
                equal: equal.clone(),
                negated: *negated,
            },
            Expr::Case { branches, otherwise, ty } => {
                Expr::Case { branches: branches.clone(), otherwise: otherwise.clone(), ty: *ty }
            }
            Expr::Coalesce { arguments, ty } => {
                Expr::Coalesce { arguments: arguments.clone(), ty: *ty }
            }
            Expr::NullIf { left, right, equal, ty } => Expr::NullIf {
                left: left.clone(),
                right: right.clone(),
                equal: equal.clone(),
                ty: *ty,
            },
            Expr::Extreme { greatest, arguments, ty } => {
                Expr::Extreme { greatest: *greatest, arguments: arguments.clone(), ty: *ty }
            }
            Expr::Cast(inner) => Expr::Cast(inner.clone()),
            Expr::InList { operand, list, equal, negated } => Expr::InList {
                operand: operand.clone(),
                list: list.clone(),
                equal: equal.clone(),
                negated: *negated,
            },
            Expr::AnyAll { operand, array, function, all } => Expr::AnyAll {
                operand: operand.clone(),
                array: array.clone(),
                function: function.clone(),
                all: *all,
            },
            Expr::Array { elements, element, nested } => {
                Expr::Array { elements: elements.clone(), element: *element, nested: *nested }
            }
            Expr::Row { fields, ty } => Expr::Row { fields: fields.clone(), ty: *ty },
            Expr::Field { operand, index, ty } => {
                Expr::Field { operand: operand.clone(), index: *index, ty: *ty }
            }
            Expr::Subscript(inner) => Expr::Subscript(inner.clone()),
            Expr::RowCompare { operator, pairs } => {
                Expr::RowCompare { operator: *operator, pairs: pairs.clone() }
            }
            Expr::SubPlan(inner) => Expr::SubPlan(inner.clone()),
            Expr::Let { slot, value, body } => {
                Expr::Let { slot: *slot, value: value.clone(), body: body.clone() }
            }
            Expr::DomainCheck(inner) => Expr::DomainCheck(inner.clone()),
            Expr::Assign(inner) => Expr::Assign(inner.clone()),
        }
    }
}

impl Clone for Logical {
    fn clone(&self) -> Logical {
        limits::check();
        match self {
            Logical::Values { rows, columns } => {
                Logical::Values { rows: rows.clone(), columns: columns.clone() }
            }
            Logical::Table(inner) => Logical::Table(inner.clone()),
            Logical::Function { calls, ordinality, columns } => Logical::Function {
                calls: calls.clone(),
                ordinality: *ordinality,
                columns: columns.clone(),
            },
            Logical::Cte { id, columns } => Logical::Cte { id: *id, columns: columns.clone() },
            Logical::WorkingTable { id, columns } => {
                Logical::WorkingTable { id: *id, columns: columns.clone() }
            }
            Logical::Join(inner) => Logical::Join(inner.clone()),
            Logical::Filter { input, conditions } => {
                Logical::Filter { input: input.clone(), conditions: conditions.clone() }
            }
            Logical::Barrier { input } => Logical::Barrier { input: input.clone() },
            Logical::Project { input, items } => {
                Logical::Project { input: input.clone(), items: items.clone() }
            }
            Logical::ProjectSet { input, calls } => {
                Logical::ProjectSet { input: input.clone(), calls: calls.clone() }
            }
            Logical::Aggregate(inner) => Logical::Aggregate(inner.clone()),
            Logical::Window { input, partition, order, calls } => Logical::Window {
                input: input.clone(),
                partition: partition.clone(),
                order: order.clone(),
                calls: calls.clone(),
            },
            Logical::Distinct { input, columns } => {
                Logical::Distinct { input: input.clone(), columns: columns.clone() }
            }
            Logical::DistinctOn { input, keys, order } => Logical::DistinctOn {
                input: input.clone(),
                keys: keys.clone(),
                order: order.clone(),
            },
            Logical::Sort { input, keys } => {
                Logical::Sort { input: input.clone(), keys: keys.clone() }
            }
            Logical::Limit(inner) => Logical::Limit(inner.clone()),
            Logical::SetOperation(inner) => Logical::SetOperation(inner.clone()),
            Logical::Recursive(inner) => Logical::Recursive(inner.clone()),
            Logical::Lock { input, tables } => {
                Logical::Lock { input: input.clone(), tables: tables.clone() }
            }
        }
    }
}

impl Clone for Plan {
    fn clone(&self) -> Plan {
        limits::check();
        Plan {
            operator: self.operator.clone(),
            columns: self.columns.clone(),
            estimate: self.estimate,
        }
    }
}
