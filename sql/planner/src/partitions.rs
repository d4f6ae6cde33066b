//! Which partitions a condition leaves: decided while planning as far as constants go, and again when the plan runs and the
//! values of parameters are known.

use std::sync::Arc;

use catalog::partitions::{Comparison, Members, Restriction};
use types::{Datum, SqlResult};

use crate::expression::Expr;
use crate::optimize::selectivity;
use crate::walk;

/// One partitioned table of a tree: the root, or a partition that is partitioned again.
#[derive(Clone)]
pub struct Level {
    /// Over the root's columns.
    pub key: Vec<Expr>,
    pub members: Arc<Members>,
}

/// What conditions say of keys.
#[derive(Clone)]
pub enum Term {
    Compared {
        level: usize,
        column: usize,
        comparison: Comparison,
        /// Of no column: one value, or an array of which one must match.
        value: Option<Expr>,
        any: bool,
    },
    /// One of the arms holds.
    Either(Vec<Vec<Term>>),
}

/// The conditions on a partitioned table with the places of its inputs.
#[derive(Clone)]
pub struct Pruning {
    pub members: Vec<Arc<Members>>,
    /// For each input the way to it: level, and position among the level's members.
    pub ways: Vec<Vec<(usize, usize)>>,
    pub terms: Vec<Term>,
}

fn negated(comparison: selectivity::Comparison) -> Option<Comparison> {
    Some(match comparison {
        selectivity::Comparison::Equal => Comparison::Equal,
        selectivity::Comparison::Less => Comparison::Less,
        selectivity::Comparison::LessOrEqual => Comparison::LessOrEqual,
        selectivity::Comparison::Greater => Comparison::Greater,
        selectivity::Comparison::GreaterOrEqual => Comparison::GreaterOrEqual,
        selectivity::Comparison::NotEqual => return None,
    })
}

/// Values of one of these types are compared as those of the other are.
fn comparable(key: &Expr, value: &Expr) -> bool {
    use types::oid::{INT2, INT4, INT8};
    let integer = |oid| matches!(oid, INT2 | INT4 | INT8);
    let (key, value) = (walk::type_of(key).oid, walk::type_of(value).oid);
    let is_text = |oid| matches!(oid, types::oid::TEXT | types::oid::VARCHAR);
    key == value || integer(key) && integer(value) || is_text(key) && is_text(value)
}

fn is_free(value: &Expr) -> bool {
    walk::all_columns(value, &|_| false) && !walk::has_subplan(value) && !walk::is_volatile(value)
}

/// What a condition over the root's columns says of the levels' keys.
fn terms_of(condition: &Expr, levels: &[Level], into: &mut Vec<Term>) {
    let keys = || {
        levels.iter().enumerate().flat_map(|(level, of)| {
            of.key.iter().enumerate().map(move |(column, key)| (level, column, key))
        })
    };
    let same = |expr: &Expr, key: &Expr| {
        walk::same(selectivity::stripped(expr), selectivity::stripped(key))
    };
    let mut found = |operand: &Expr, comparison, value: Option<&Expr>, any| {
        for (level, column, key) in keys() {
            let fits = match value {
                Some(value) if any => is_free(value),
                Some(value) => is_free(value) && comparable(key, value),
                None => true,
            };
            if fits && same(operand, key) {
                let value = value.cloned();
                into.push(Term::Compared { level, column, comparison, value, any });
            }
        }
    };
    match condition {
        Expr::And(terms) => terms.iter().for_each(|term| terms_of(term, levels, into)),
        Expr::Or(arms) => {
            let arms: Vec<Vec<Term>> = arms
                .iter()
                .map(|arm| {
                    let mut terms = Vec::new();
                    terms_of(arm, levels, &mut terms);
                    terms
                })
                .collect();
            if arms.iter().all(|arm| !arm.is_empty()) {
                into.push(Term::Either(arms));
            }
        }
        Expr::IsNull { operand, negated } => {
            let comparison = if *negated { Comparison::IsNotNull } else { Comparison::IsNull };
            found(operand, comparison, None, false);
        }
        Expr::InList { operand, list, negated: false, .. } => {
            let arms = list.iter().map(|value| {
                let mut terms = Vec::new();
                for (level, column, key) in keys() {
                    if same(operand, key) && is_free(value) && comparable(key, value) {
                        terms.push(Term::Compared {
                            level,
                            column,
                            comparison: Comparison::Equal,
                            value: Some(value.clone()),
                            any: false,
                        });
                    }
                }
                terms
            });
            let arms: Vec<Vec<Term>> = arms.collect();
            if arms.iter().all(|arm| !arm.is_empty()) {
                into.push(Term::Either(arms));
            }
        }
        Expr::AnyAll { operand, array, function, all: false } => {
            let name = crate::explain::deparse::operator_name(function.oid);
            if name == Some("=") {
                found(operand, Comparison::Equal, Some(array), true);
            }
        }
        other => {
            if let Some((left, comparison, right)) = selectivity::comparison(other) {
                if let Some(comparison) = negated(comparison) {
                    found(left, comparison, Some(right), false);
                }
                if let Some(comparison) = negated(comparison.swapped()) {
                    found(right, comparison, Some(left), false);
                }
            }
        }
    }
}

impl Pruning {
    pub fn new(levels: &[Level], ways: Vec<Vec<(usize, usize)>>, conditions: &[Expr]) -> Pruning {
        let mut terms = Vec::new();
        for condition in conditions {
            terms_of(condition, levels, &mut terms);
        }
        let members = levels.iter().map(|level| Arc::clone(&level.members)).collect();
        Pruning { members, ways, terms }
    }

    /// Which inputs may have rows, by what is known of the values; `None` for a value that is not known.
    pub fn kept(&self, value: &dyn Fn(&Expr) -> SqlResult<Option<Datum>>) -> SqlResult<Vec<bool>> {
        let mut kept = vec![true; self.ways.len()];
        self.narrow(&self.terms, &mut vec![Vec::new(); self.members.len()], value, &mut kept)?;
        Ok(kept)
    }

    /// Drops inputs for which the terms cannot hold together with `known`, restrictions by level.
    fn narrow(
        &self,
        terms: &[Term],
        known: &mut [Vec<Restriction>],
        value: &dyn Fn(&Expr) -> SqlResult<Option<Datum>>,
        kept: &mut [bool],
    ) -> SqlResult<()> {
        limits::check();
        let mut choices = Vec::new();
        for term in terms {
            match term {
                Term::Either(arms) => choices.push(arms),
                Term::Compared { level, column, comparison, value: compared, any } => {
                    let values = match compared {
                        None => Vec::new(),
                        Some(compared) => match (value(compared)?, any) {
                            (None, _) => continue,
                            (Some(Datum::Array(array)), true) => array.elements.clone(),
                            (Some(other), _) => vec![other],
                        },
                    };
                    let comparison = *comparison;
                    known[*level].push(Restriction { column: *column, comparison, values });
                }
            }
        }
        if choices.is_empty() {
            for (kept, way) in kept.iter_mut().zip(&self.ways) {
                for (level, member) in way {
                    *kept = *kept && self.members[*level].may_match(*member, &known[*level])?;
                }
            }
            return Ok(());
        }
        for arms in choices {
            let mut of_any = vec![false; kept.len()];
            for arm in arms {
                let mut of_arm = kept.to_vec();
                self.narrow(arm, &mut known.to_vec(), value, &mut of_arm)?;
                of_any.iter_mut().zip(of_arm).for_each(|(any, arm)| *any |= arm);
            }
            kept.copy_from_slice(&of_any);
        }
        Ok(())
    }

    /// Whether running the plan may leave out more than planning did.
    pub fn has_unknowns(&self) -> bool {
        fn unknown(term: &Term) -> bool {
            match term {
                Term::Compared { value: Some(value), .. } => !walk::is_constant(value),
                Term::Compared { value: None, .. } => false,
                Term::Either(arms) => arms.iter().flatten().any(unknown),
            }
        }
        self.terms.iter().any(unknown)
    }

    /// Each value that a term compares a key with.
    pub fn values_mut(
        &mut self,
        change: &mut dyn FnMut(&mut Expr) -> SqlResult<()>,
    ) -> SqlResult<()> {
        fn each(
            terms: &mut [Term],
            change: &mut dyn FnMut(&mut Expr) -> SqlResult<()>,
        ) -> SqlResult<()> {
            for term in terms {
                match term {
                    Term::Compared { value: Some(value), .. } => change(value)?,
                    Term::Compared { value: None, .. } => {}
                    Term::Either(arms) => {
                        for arm in arms {
                            each(arm, change)?;
                        }
                    }
                }
            }
            Ok(())
        }
        each(&mut self.terms, change)
    }
}
