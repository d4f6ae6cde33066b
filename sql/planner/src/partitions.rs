//! Partition pruning. It runs at planning time with the constants in the conditions, and again at
//! run time with the values of the parameters.

use std::sync::Arc;

use catalog::partitions::{Comparison, Members, Restriction, Strategy};
use functions::{FunctionDef, TypeCatalog};
use types::{Datum, SqlResult, oid};

use crate::expression::Expr;
use crate::families::{self, Family};
use crate::optimize::quantified::any_as_bound;
use crate::optimize::selectivity::{self, stripped};
use crate::{sort_keys, walk};

/// One partitioned table of a tree: the root, or a partition that is partitioned again.
#[derive(Clone)]
pub struct Level {
    /// The partition key expressions, which refer to the columns of the root table.
    pub key: Vec<Expr>,
    pub members: Arc<Members>,
}

/// A restriction on partition keys, derived from a condition.
#[derive(Clone)]
pub enum Term {
    Compared {
        level: usize,
        column: usize,
        comparison: Comparison,
        /// The value that the partition key is compared with, as an expression without columns. If
        /// `any` is set, it is an array of alternatives. `None` for a NULL test.
        value: Option<Expr>,
        any: bool,
        /// If the partition key has type `char(n)`, the length `n` to which its values are padded.
        padded_to: Option<usize>,
    },
    /// A disjunction: at least one of the inner lists holds, and each list is a conjunction of
    /// terms.
    Either(Vec<Vec<Term>>),
}

/// What partition pruning needs: the restrictions on a partitioned table's keys, and the position
/// of each scanned partition in the partition tree.
#[derive(Clone)]
pub struct Pruning {
    pub members: Vec<Arc<Members>>,
    /// For each scanned partition, its path from the root of the partition tree. Each step is a
    /// pair: the index of a partitioned table in `members`, and the position of a partition within
    /// that table.
    pub paths: Vec<Vec<(usize, usize)>>,
    pub terms: Vec<Term>,
}

fn restricting(comparison: selectivity::Comparison) -> Option<Comparison> {
    Some(match comparison {
        selectivity::Comparison::Equal => Comparison::Equal,
        selectivity::Comparison::Less => Comparison::Less,
        selectivity::Comparison::LessOrEqual => Comparison::LessOrEqual,
        selectivity::Comparison::Greater => Comparison::Greater,
        selectivity::Comparison::GreaterOrEqual => Comparison::GreaterOrEqual,
        selectivity::Comparison::NotEqual => return None,
    })
}

fn is_free(value: &Expr) -> bool {
    walk::all_columns(value, &|_| false)
        && !walk::has_correlated_subplan(value)
        && !walk::is_volatile(value)
}

/// The partition keys of every level of a partition tree. They are matched against conditions on
/// the root table's columns.
struct Keys<'a> {
    types: &'a dyn TypeCatalog,
    levels: &'a [Level],
}

impl Keys<'_> {
    /// The restrictions that a condition puts on the partition keys.
    fn terms(&self, condition: &Expr) -> Vec<Term> {
        limits::check();
        match condition {
            Expr::And(parts) => parts.iter().flat_map(|part| self.terms(part)).collect(),
            Expr::Or(arms) => either(arms.iter().map(|arm| self.terms(arm))),
            Expr::IsNull { operand, negated: true } => {
                self.terms_on(operand, Comparison::IsNotNull, None, false)
            }
            Expr::IsNull { operand, negated: false }
                if !families::is_composite(self.types, operand) =>
            {
                self.terms_on(operand, Comparison::IsNull, None, false)
            }
            Expr::InList { operand, list, equal, negated: false }
                if Family::of_operator(equal).is_some() =>
            {
                let arm = |value| self.terms_on(operand, Comparison::Equal, Some(value), false);
                either(list.iter().map(arm))
            }
            Expr::AnyAll { operand, array, function, all: false }
                if crate::explain::deparse::operator_name(function.oid) == Some("=")
                    && Family::of_operator(function).is_some() =>
            {
                self.terms_on(operand, Comparison::Equal, Some(&**array), true)
            }
            Expr::AnyAll { function, .. } => match any_as_bound(self.types, condition) {
                Some((operand, comparison, bound)) => {
                    self.compared(function, operand, comparison, &bound)
                }
                None => Vec::new(),
            },
            Expr::Call(_) => self.comparison_terms(condition, false),
            Expr::Not(operand) => self.comparison_terms(operand, true),
            // Any other condition prunes nothing.
            _ => Vec::new(),
        }
    }

    /// The restrictions that a comparison, or its negation if `negated`, puts on the partition
    /// keys.
    fn comparison_terms(&self, condition: &Expr, negated: bool) -> Vec<Term> {
        let (Expr::Call(call), Some((left, comparison, right))) =
            (condition, selectivity::comparison(condition))
        else {
            return Vec::new();
        };
        let comparison = if negated { comparison.negated() } else { comparison };
        let mut terms = self.compared(&call.function, left, comparison, right);
        terms.extend(self.compared(&call.function, right, comparison.swapped(), left));
        terms
    }

    fn compared(
        &self,
        operator: &FunctionDef,
        operand: &Expr,
        comparison: selectivity::Comparison,
        value: &Expr,
    ) -> Vec<Term> {
        let Some(comparison) = restricting(comparison) else { return Vec::new() };
        let ty = walk::type_of(operand).oid;
        let exact = match Family::of_operator(operator) {
            // Partition bounds order these types by their text, but the operators do not.
            Some(Family::Single(oid::TSVECTOR | oid::TSQUERY))
                if comparison != Comparison::Equal =>
            {
                None
            }
            Some(_) => Some(value.clone()),
            None => families::converted(value, ty),
        };
        if let Some(value) = exact {
            return self.terms_on(operand, comparison, Some(&value), false);
        }
        let (is_lower, is_upper) = (
            !matches!(comparison, Comparison::Less | Comparison::LessOrEqual),
            !matches!(comparison, Comparison::Greater | Comparison::GreaterOrEqual),
        );
        let bound = |comparison, is_upper| match families::local_time_bound(ty, value, is_upper) {
            Some(bound) => self.terms_on(operand, comparison, Some(&bound), false),
            None => Vec::new(),
        };
        let lower = is_lower.then(|| bound(Comparison::GreaterOrEqual, false));
        let upper = is_upper.then(|| bound(Comparison::LessOrEqual, true));
        lower.into_iter().chain(upper).flatten().collect()
    }

    /// Builds the pruning restrictions for a comparison of `operand` with `value`: one for each
    /// partition key that is the same expression as `operand`. If `any` is set, `value` is an array
    /// of alternatives. The compared values must be in the operand's type family.
    fn terms_on(
        &self,
        operand: &Expr,
        comparison: Comparison,
        value: Option<&Expr>,
        any: bool,
    ) -> Vec<Term> {
        let mut terms = Vec::new();
        for (level, of) in self.levels.iter().enumerate() {
            for (column, key) in of.key.iter().map(stripped).enumerate() {
                let format = of.members.format(column);
                let is_key = walk::same(stripped(operand), key);
                let applies = match format {
                    None => is_key,
                    // An inequality of the values themselves is not in the order of the bounds.
                    Some(_) if is_key => value.is_none() || comparison == Comparison::Equal,
                    Some(format) => walk::same(operand, &sort_keys::sort_key(key.clone(), format)),
                };
                if !applies || !value.is_none_or(is_free) {
                    continue;
                }
                // The type modifier of `char(n)` is n + 4.
                let padded_to = usize::try_from(walk::type_of(key).modifier - 4).ok();
                let ty = walk::type_of(operand).oid;
                let is_padded = Family::of(ty) == Family::Padded && format.is_none();
                // Do not prune if equal keys can be in different partitions. Rows are routed by the
                // bytes of their key, including the trailing blanks that comparisons ignore. Two
                // kinds of key are affected: a `bpchar` without a declared length, and, under hash
                // partitioning, an array of `char(n)`.
                let is_scattered = is_padded && padded_to.is_none()
                    || ty == oid::BPCHAR_ARRAY && of.members.strategy == Strategy::Hash;
                if value.is_some() && is_scattered {
                    continue;
                }
                let (value, padded_to) = (value.cloned(), padded_to.filter(|_| is_padded));
                terms.push(Term::Compared { level, column, comparison, value, any, padded_to });
            }
        }
        terms
    }
}

/// Builds the pruning restriction for an OR from those of its branches. The result is empty if any
/// branch restricts nothing.
fn either(arms: impl Iterator<Item = Vec<Term>>) -> Vec<Term> {
    let arms: Option<Vec<Vec<Term>>> = arms.map(|arm| (!arm.is_empty()).then_some(arm)).collect();
    arms.map(Term::Either).into_iter().collect()
}

/// Rewrites a restriction on a `char(n)` partition key so that it applies to the key's padded
/// bytes. Rows are routed to partitions by those bytes, whereas comparisons ignore the padding.
/// Every row that satisfies the original restriction also satisfies the rewritten one.
///
/// Returns `None` if the restriction is an upper bound whose value has a byte below the space
/// character. Such a byte can make padded and unpadded values sort differently.
fn on_padded_key(mut restriction: Restriction, length: usize) -> Option<Restriction> {
    for value in &mut restriction.values {
        let Datum::Text(text) = &*value else { continue };
        let mut text = text.trim_end_matches(' ').to_owned();
        let missing = length.saturating_sub(text.chars().count());
        match restriction.comparison {
            Comparison::Less | Comparison::LessOrEqual if text.bytes().any(|byte| byte < b' ') => {
                return None;
            }
            Comparison::Less | Comparison::LessOrEqual | Comparison::Equal => {
                text.extend(std::iter::repeat_n(' ', missing));
            }
            // A lower bound needs no adjustment, because padding with blanks only makes a key
            // greater.
            Comparison::Greater | Comparison::GreaterOrEqual => {}
            Comparison::IsNull | Comparison::IsNotNull => {}
        }
        *value = Datum::text(text);
    }
    Some(restriction)
}

impl Pruning {
    pub fn new(
        types: &dyn TypeCatalog,
        levels: &[Level],
        paths: Vec<Vec<(usize, usize)>>,
        conditions: &[Expr],
    ) -> Pruning {
        let keys = Keys { types, levels };
        let terms = conditions.iter().flat_map(|condition| keys.terms(condition)).collect();
        let members = levels.iter().map(|level| Arc::clone(&level.members)).collect();
        Pruning { members, paths, terms }
    }

    /// For each partition, whether it may have matching rows. `value` evaluates an expression, or
    /// returns `None` if its value is not known yet.
    pub fn kept(&self, value: &dyn Fn(&Expr) -> SqlResult<Option<Datum>>) -> SqlResult<Vec<bool>> {
        let mut kept = vec![true; self.paths.len()];
        self.narrow(&self.terms, &mut vec![Vec::new(); self.members.len()], value, &mut kept)?;
        Ok(kept)
    }

    /// Sets `kept` to false for each partition that cannot satisfy both `terms` and the `known`
    /// restrictions. `known` has one list for each partitioning level.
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
                Term::Compared { level, column, comparison, value: compared, any, padded_to } => {
                    let values = match compared {
                        None => Vec::new(),
                        Some(compared) => match (value(compared)?, any) {
                            (None, _) => continue,
                            (Some(Datum::Array(array)), true) => array.elements.clone(),
                            (Some(other), _) => vec![other],
                        },
                    };
                    let keyed = |value| self.members[*level].keyed(*column, value);
                    let values = values.into_iter().map(keyed).collect::<SqlResult<_>>()?;
                    let restriction =
                        Restriction { column: *column, comparison: *comparison, values };
                    known[*level].extend(match padded_to {
                        Some(length) => on_padded_key(restriction, *length),
                        None => Some(restriction),
                    });
                }
            }
        }
        if choices.is_empty() {
            for (kept, path) in kept.iter_mut().zip(&self.paths) {
                for (level, member) in path {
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

    /// Whether run-time pruning may remove more inputs than planning did.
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

    /// Applies `change` to each value that a term compares a key with.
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
