//! The stack of query levels in which names are resolved.

use crate::bind::scope::{Boundary, Level};
use crate::expression::Expr;
use crate::logical::Columns;
use crate::walk;

/// The query levels around the node being bound, outermost first. A level is addressed by its
/// position.
#[derive(Default)]
pub struct Scopes {
    levels: Vec<Level>,
    probe: Option<AggregateProbe>,
}

/// The state of a trial binding of an aggregate's arguments. The trial finds out which query's
/// columns the arguments use. That determines whether the aggregate belongs to the current query or
/// to an outer one.
struct AggregateProbe {
    /// The query level that contains the aggregate call.
    level: usize,
    /// The innermost query level whose columns the aggregate's arguments use. Levels nested inside
    /// `level` do not count.
    innermost_used: Option<usize>,
}

/// The query levels that [`Scopes::suspend`] temporarily took out of scope.
pub struct SuspendedLevels(Vec<Level>);

/// The saved lengths of one query level's lists, such as its column references and its aggregate
/// calls. Truncating the lists to these lengths undoes whatever was bound after the checkpoint.
pub struct LevelCheckpoint {
    references: usize,
    sets: usize,
    windows: usize,
    aggregates: usize,
    groupings: usize,
    parameters: usize,
}

impl Scopes {
    /// A stack with a single level.
    pub fn only(level: Level) -> Scopes {
        Scopes { levels: vec![level], probe: None }
    }

    pub fn levels(&self) -> &[Level] {
        &self.levels
    }

    pub fn depth(&self) -> usize {
        self.levels.len()
    }

    /// The innermost query level. If there is none, as for an expression outside any query, an
    /// empty level is created.
    pub fn current(&mut self) -> &mut Level {
        if self.levels.is_empty() {
            self.push(Boundary::Open);
        }
        self.levels.last_mut().expect("the stack has at least one level")
    }

    /// Opens an empty level, and returns it.
    pub fn push(&mut self, boundary: Boundary) -> &mut Level {
        let position = self.levels.len();
        self.levels.push(Level::new(boundary));
        &mut self.levels[position]
    }

    /// Closes the innermost query level. Returns its `Boundary`, which for a subquery lists the
    /// outer values that it uses.
    pub fn pop(&mut self) -> Option<Boundary> {
        self.levels.pop().map(|level| level.boundary)
    }

    pub fn truncate(&mut self, depth: usize) {
        self.levels.truncate(depth);
    }

    /// Temporarily takes all but the outermost `depth` query levels out of scope.
    pub fn suspend(&mut self, depth: usize) -> SuspendedLevels {
        SuspendedLevels(self.levels.split_off(depth.min(self.levels.len())))
    }

    pub fn resume(&mut self, suspended: SuspendedLevels) {
        self.levels.extend(suspended.0);
    }

    /// Hides the names in all but the outermost `depth` query levels from name lookup. The hidden
    /// levels stay on the stack, so they still pass outer values to their subqueries. Returns the
    /// previous `hidden` flags, for [`Scopes::unhide`].
    pub fn hide(&mut self, depth: usize) -> Vec<bool> {
        let inner = self.levels.iter_mut().skip(depth);
        inner.map(|level| std::mem::replace(&mut level.hidden, true)).collect()
    }

    pub fn unhide(&mut self, depth: usize, previous: Vec<bool>) {
        for (level, hidden) in self.levels.iter_mut().skip(depth).zip(previous) {
            level.hidden = hidden;
        }
    }

    /// Records a reference to the columns in `expr`. `found` is the query level that these columns
    /// belong to.
    pub fn note_reference(&mut self, found: usize, expr: &Expr, location: u32) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| found <= probe.level) {
            probe.innermost_used = probe.innermost_used.max(Some(found));
        }
        let level = &mut self.levels[found];
        if !level.in_aggregate {
            walk::columns(expr, &mut |id| level.references.push((id, location)));
        }
    }

    /// Makes `expr`, a value of the outer query at level `found`, available to the innermost query.
    /// Each subquery in between receives the value as a parameter.
    pub fn pass_inward(&mut self, found: usize, mut expr: Expr, columns: &mut Columns) -> Expr {
        for level in &mut self.levels[found + 1..] {
            let Boundary::SubPlan(parameters) = &mut level.boundary else { continue };
            let ty = walk::type_of(&expr);
            let id = match parameters.iter().find(|known| walk::same(&known.1, &expr)) {
                Some(known) => known.0,
                None => {
                    let id = columns.slot();
                    parameters.push((id, expr));
                    id
                }
            };
            expr = Expr::ExecParameter { id, ty };
        }
        expr
    }

    /// Starts recording which query levels an aggregate's arguments refer to. Returns `false`
    /// without doing so if there is no outer query, or if the call is inside another aggregate.
    pub fn begin_aggregate_probe(&mut self) -> bool {
        let level = self.levels.len().saturating_sub(1);
        if level == 0 || self.levels[level].in_aggregate || self.probe.is_some() {
            return false;
        }
        self.levels[level].in_aggregate = true;
        self.probe = Some(AggregateProbe { level, innermost_used: None });
        true
    }

    /// Ends the trial binding of an aggregate's arguments. Returns the query level that the
    /// aggregate belongs to, if that is an outer level.
    pub fn end_aggregate_probe(&mut self) -> Option<usize> {
        let probe = self.probe.take()?;
        self.levels[probe.level].in_aggregate = false;
        probe.innermost_used.filter(|used| *used < probe.level)
    }

    pub fn checkpoint(&self) -> Vec<LevelCheckpoint> {
        let of_level = |level: &Level| LevelCheckpoint {
            references: level.references.len(),
            sets: level.sets.len(),
            windows: level.windows.len(),
            aggregates: level.aggregates.len(),
            groupings: level.groupings.len(),
            parameters: match &level.boundary {
                Boundary::SubPlan(parameters) => parameters.len(),
                Boundary::Open => 0,
            },
        };
        self.levels.iter().map(of_level).collect()
    }

    /// Removes the references, calls and parameters that were added since the checkpoint.
    pub fn roll_back(&mut self, checkpoint: Vec<LevelCheckpoint>) {
        for (level, before) in self.levels.iter_mut().zip(checkpoint) {
            level.references.truncate(before.references);
            level.sets.truncate(before.sets);
            level.windows.truncate(before.windows);
            level.aggregates.truncate(before.aggregates);
            level.groupings.truncate(before.groupings);
            if let Boundary::SubPlan(parameters) = &mut level.boundary {
                parameters.truncate(before.parameters);
            }
        }
    }
}
