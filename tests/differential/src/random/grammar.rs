//! Expands the rules of a grammar at random. `tests/differential/changes.grammar` describes the
//! notation.

use std::collections::HashMap;

use launch::workspace;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// The alternative that expands to nothing.
const EMPTY: &str = "-";

/// Returns the text of `tests/differential/NAME.grammar`.
pub fn read(name: &str) -> Result<String, String> {
    let path = format!("tests/differential/{name}.grammar");
    std::fs::read_to_string(workspace::root().join(&path))
        .map_err(|error| format!("{path}: {error}"))
}

pub struct Grammar<'a> {
    rules: HashMap<&'a str, Vec<&'a str>>,
}

impl<'a> Grammar<'a> {
    pub fn parse(text: &'a str, predefined: &[(&'a str, &'a str)]) -> Grammar<'a> {
        let mut rules: HashMap<_, _> =
            predefined.iter().map(|(name, value)| (*name, vec![*value])).collect();
        let mut name = "";
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if line.starts_with(' ') {
                let alternatives = line.trim().split(" // ");
                let alternatives = alternatives.map(|one| if one == EMPTY { "" } else { one });
                rules.entry(name).or_default().extend(alternatives);
            } else {
                name = line.trim_end_matches(':');
            }
        }
        Grammar { rules }
    }

    pub fn alternatives(&self, rule: &str) -> Result<&[&'a str], String> {
        self.rules.get(rule).map(Vec::as_slice).ok_or_else(|| format!("no grammar rule {rule}"))
    }

    /// Freezes some of the grammar's random choices, so that they are the same in all later
    /// expansions. `list` is a rule whose alternatives are the names of the rules to freeze. Each
    /// of those rules keeps only one randomly picked alternative.
    pub fn fix_choices(&mut self, list: &str, random: &mut StdRng) -> Result<(), String> {
        let rules = self.alternatives(list)?.to_vec();
        for rule in rules {
            let choice =
                *self.alternatives(rule)?.choose(random).expect("a rule has an alternative");
            self.rules.insert(rule, vec![choice]);
        }
        Ok(())
    }

    pub fn expand(&self, template: &str, random: &mut StdRng) -> Result<String, String> {
        let mut kept: HashMap<&str, String> = HashMap::new();
        let mut text = String::new();
        let mut rest = template;
        while let Some((before, tail)) = rest.split_once('{') {
            let (name, after) =
                tail.split_once('}').ok_or_else(|| format!("unclosed brace: {template}"))?;
            if !(name.ends_with('=') && kept.contains_key(name)) {
                let alternatives = self.alternatives(name.trim_end_matches('='))?;
                let choice = alternatives.choose(random).expect("a rule has an alternative");
                kept.insert(name, self.expand(choice, random)?);
            }
            text.extend([before, &kept[name]]);
            rest = after;
        }
        Ok(text + rest)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn sql_generator_can_reuse_one_expansion_for_a_repeated_placeholder() {
        let grammar = Grammar::parse("x:\n  a // {y}\n", &[("y", "b")]);
        let all = |template| -> BTreeSet<String> {
            let expand = |seed| grammar.expand(template, &mut StdRng::seed_from_u64(seed));
            (0..100).map(|seed| expand(seed).expect("valid")).collect()
        };
        assert_eq!(Vec::from_iter(all("{x=}{x=}")), ["aa", "bb"]);
        assert_eq!(Vec::from_iter(all("{x}{x}")), ["aa", "ab", "ba", "bb"]);
    }
}
