//! Counts the outer joins and set operations that enclose the syntax being bound. Inside some of
//! these constructs, FOR UPDATE and the self-reference of a recursive query are not allowed.

use syntax::ast::{SetOperation, SetOperator};

#[derive(Clone, Copy, Default)]
pub struct Enclosing {
    /// The number of outer joins whose nullable side contains the syntax that is being bound.
    nullable_sides: usize,
    /// The number of enclosing INTERSECT ALL operations.
    intersect_arms: usize,
    /// The number of EXCEPT operations whose right operand contains the syntax that is being bound.
    /// An EXCEPT ALL is also counted if its left operand contains that syntax.
    except_arms: usize,
}

impl Enclosing {
    /// Returns the counts of enclosing constructs as seen from inside one side of a join.
    /// `is_nullable` tells whether that side is the nullable side of an outer join.
    pub fn in_join_side(mut self, is_nullable: bool) -> Enclosing {
        self.nullable_sides += usize::from(is_nullable);
        self
    }

    /// Returns the counts of enclosing constructs as seen from inside the left operand of this set
    /// operation.
    pub fn in_left_arm(mut self, operation: &SetOperation) -> Enclosing {
        match operation.operator {
            SetOperator::Union => {}
            SetOperator::Intersect => self.intersect_arms += usize::from(operation.all),
            SetOperator::Except => self.except_arms += usize::from(operation.all),
        }
        self
    }

    /// Returns the counts of enclosing constructs as seen from inside the right operand of this set
    /// operation.
    pub fn in_right_arm(mut self, operation: &SetOperation) -> Enclosing {
        match operation.operator {
            SetOperator::Union => {}
            SetOperator::Intersect => self.intersect_arms += usize::from(operation.all),
            SetOperator::Except => self.except_arms += 1,
        }
        self
    }

    /// Whether the binder has entered the nullable side of an outer join since it saved the state
    /// `outer`.
    pub fn is_nullable_since(self, outer: Enclosing) -> bool {
        self.nullable_sides > outer.nullable_sides
    }

    /// Checks whether the binder has entered an outer join, INTERSECT or EXCEPT that `Enclosing`
    /// counts since the state `outer` was saved. If so, returns the words for an error message,
    /// such as "within EXCEPT".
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
