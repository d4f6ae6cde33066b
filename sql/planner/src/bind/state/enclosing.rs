//! Counts the outer joins and set operations around the node being bound. They restrict row locks
//! and recursive references.

use syntax::ast::{SetOperation, SetOperator};

#[derive(Clone, Copy, Default)]
pub struct Enclosing {
    /// Nullable sides of outer joins.
    nullable_sides: usize,
    /// Arms of INTERSECT ALL.
    intersect_arms: usize,
    /// Left arms of EXCEPT ALL, and right arms of any EXCEPT.
    except_arms: usize,
}

impl Enclosing {
    /// The context inside one side of a join.
    pub fn in_join_side(mut self, is_nullable: bool) -> Enclosing {
        self.nullable_sides += usize::from(is_nullable);
        self
    }

    /// The context inside the left arm of a set operation.
    pub fn in_left_arm(mut self, operation: &SetOperation) -> Enclosing {
        match operation.operator {
            SetOperator::Union => {}
            SetOperator::Intersect => self.intersect_arms += usize::from(operation.all),
            SetOperator::Except => self.except_arms += usize::from(operation.all),
        }
        self
    }

    /// The context inside the right arm of a set operation.
    pub fn in_right_arm(mut self, operation: &SetOperation) -> Enclosing {
        match operation.operator {
            SetOperator::Union => {}
            SetOperator::Intersect => self.intersect_arms += usize::from(operation.all),
            SetOperator::Except => self.except_arms += 1,
        }
        self
    }

    /// Whether the nullable side of an outer join was entered since the context was `outer`.
    pub fn is_nullable_since(self, outer: Enclosing) -> bool {
        self.nullable_sides > outer.nullable_sides
    }

    /// Names a construct that was entered since the context was `outer`, for an error message.
    pub fn construct_since(self, outer: Enclosing) -> Option<&'static str> {
        if self.is_nullable_since(outer) {
            Some("within an outer join")
        } else if self.intersect_arms > outer.intersect_arms {
            Some("within INTERSECT")
        } else if self.except_arms > outer.except_arms {
            Some("within EXCEPT")
        } else {
            None
        }
    }
}
