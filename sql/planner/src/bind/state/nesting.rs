//! Limits on the recursion depth of the binder and on the height of the tree that it builds.

use types::{SqlError, SqlResult, sqlstate};

/// How deeply expressions and queries may nest.
const MAXIMUM_DEPTH: usize = 400;

/// The maximum height of a tree that the binder builds. This limit also covers long chains such as
/// `a + b + c + …`. The binder builds those in a loop, so they do not count toward the recursion
/// limit.
pub const MAXIMUM_HEIGHT: usize = 10_000;

#[derive(Clone, Copy, Default)]
pub struct Nesting {
    depth: usize,
    /// An upper bound on the height of the subtrees that have been bound so far at the current
    /// recursion depth.
    height: usize,
}

impl Nesting {
    pub fn depth(&self) -> usize {
        self.depth
    }

    /// Records that the binder descends into a subtree, and fails if the depth limit is reached.
    /// Returns the height of the sibling subtrees bound so far, which the caller must pass to
    /// [`Nesting::leave`].
    pub fn enter(&mut self) -> SqlResult<usize> {
        if self.depth >= MAXIMUM_DEPTH {
            return Err(SqlError::new(
                sqlstate::STATEMENT_TOO_COMPLEX,
                "stack depth limit exceeded",
            ));
        }
        limits::check();
        self.depth += 1;
        Ok(std::mem::take(&mut self.height))
    }

    pub fn leave(&mut self, sibling_height: usize) {
        self.depth -= 1;
        self.height = sibling_height.max(self.height + 1);
    }

    /// Adds one to the height of the tree being bound, and fails if the limit is exceeded. Loops
    /// that stack nodes without recursion call this for each node.
    pub fn add_node(&mut self) -> SqlResult<()> {
        limits::check();
        self.height += 1;
        if self.height > MAXIMUM_HEIGHT { Err(limits::Exceeded::Depth.into()) } else { Ok(()) }
    }
}
