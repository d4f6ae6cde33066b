//! The form of a rule's definition, and sets of rules. The parent module has the list.

use super::physical::Planner;
use super::{RULES, Rule};
use crate::logical::{ColumnId, Logical};

pub(super) struct Definition {
    pub rule: Rule,
    /// The name in `quorate.disabled_rules`.
    pub name: &'static str,
    /// `None` unless the rule is a pass over the logical tree.
    pub pass: Option<fn(&mut Planner<'_>, &mut Logical, Reader<'_>)>,
}

/// What the reader of a tree needs from it.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub columns: &'a [ColumnId],
    /// Neither duplicates nor the order of the rows make a difference, as under EXISTS.
    pub is_set: bool,
}

/// Defines the enum `Rule` and the list `RULES`, in the same order.
macro_rules! define_rules {
    (@pass) => { None };
    (@pass $pass:expr) => { Some($pass) };
    ($($(#[$doc:meta])* $rule:ident $name:literal $(=> $pass:expr)?;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Rule { $($(#[$doc])* $rule,)* }

        const RULES: &[Definition] =
            &[$(Definition { rule: Rule::$rule, name: $name, pass: define_rules!(@pass $($pass)?) },)*];
    };
}
pub(super) use define_rules;

/// A set of rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules(u64);

impl Rules {
    pub const NONE: Rules = Rules(0);
    pub const ALL: Rules = Rules((1 << RULES.len()) - 1);

    /// Reads names that are separated by commas, or `all`. Returns `None` if one is unknown.
    pub fn parse(names: &str) -> Option<Rules> {
        let mut names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
        names.try_fold(Rules::NONE, |found, name| {
            limits::check();
            match RULES.iter().position(|known| known.name.eq_ignore_ascii_case(name)) {
                Some(position) => Some(Rules(found.0 | 1 << position)),
                None => name.eq_ignore_ascii_case("all").then_some(Rules::ALL),
            }
        })
    }

    pub fn has(self, rule: Rule) -> bool {
        self.0 >> rule as u32 & 1 == 1
    }

    pub(crate) fn add(&mut self, rule: Rule) {
        self.0 |= 1 << rule as u32;
    }

    pub(super) fn without(self, others: Rules) -> Rules {
        Rules(self.0 & !others.0)
    }

    /// The rules and their names, in their order.
    pub(crate) fn members(self) -> impl Iterator<Item = (Rule, &'static str)> {
        RULES.iter().filter(move |known| self.has(known.rule)).map(|known| (known.rule, known.name))
    }

    /// The names, in the order of the rules and separated by commas.
    pub fn names(self) -> String {
        self.members().map(|(_, name)| name).collect::<Vec<_>>().join(", ")
    }
}
