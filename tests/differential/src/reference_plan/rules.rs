//! Runs the queries of `tests/differential/plans.grammar`, each of which targets one planner rule,
//! and counts the rules that were applied.
//!
//! Under a LIMIT, operators stop early even in the unoptimized reference plan, so a bug there could
//! affect both plans alike. The reference query therefore runs without LIMIT and OFFSET, and this
//! module applies them to its result.

use launch::workspace;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::random::grammar::Grammar;
use super::tables::{Step, pick, pick_type};
use super::types::{self, Type};
use super::{Counts, Query, Round, require, rows, send};

pub const GRAMMAR: &str = "tests/differential/plans.grammar";
/// The maximum number of queries that a test round generates for one planner rule. The round moves
/// on to the next rule as soon as the planner has applied the current rule to a query.
const MAXIMUM_QUERIES_PER_RULE: u32 = 5;
/// The number of times that a prepared statement is executed. From the third execution on, it
/// reuses a plan.
const EXECUTIONS: u32 = 4;

impl Round<'_> {
    pub(super) fn check_rules(
        &mut self,
        random: &mut StdRng,
        counts: &mut Counts,
    ) -> Result<(), String> {
        let text = std::fs::read_to_string(workspace::root().join(GRAMMAR))
            .map_err(|error| format!("{GRAMMAR}: {error}"))?;
        let text = text + &type_rules(random);
        let grammar = Grammar::parse(&text, &[]);
        let mut steps = Vec::new();
        for template in grammar.alternatives("setup")? {
            steps.push(Step { sql: grammar.expand(template, random)?, may_fail: false });
        }
        self.take_steps(&steps)?;
        for (list, is_ordered) in [("ordered", true), ("unordered", false)] {
            for rule in grammar.alternatives(list)? {
                // Give each rule its own random generator, so that the number of queries drawn for
                // one rule does not change the queries of the next.
                let mut own = StdRng::seed_from_u64(random.random());
                let (mut drawn, mut is_applied) = (0, false);
                while !is_applied && drawn < MAXIMUM_QUERIES_PER_RULE {
                    is_applied = self.check_rule(&grammar, (rule, is_ordered), &mut own, counts)?;
                    drawn += 1;
                }
                *counts.rules.entry((*rule).to_owned()).or_default() += u64::from(is_applied);
            }
        }
        Ok(())
    }

    /// Generates and checks one query that targets the planner rule `rule`. Returns whether the
    /// query's plan shows that the rule was applied.
    fn check_rule(
        &mut self,
        grammar: &Grammar<'_>,
        (rule, is_ordered): (&str, bool),
        random: &mut StdRng,
        counts: &mut Counts,
    ) -> Result<bool, String> {
        let settings = grammar.expand("{settings};", random)?;
        require(&mut self.normal, &settings)?;
        let mut marked = grammar.expand(&format!("{{{rule}}}"), random)?;
        let mut expected = rows(send(&mut self.reference, &with_constants(&marked)), is_ordered);
        if is_ordered && random.random_bool(0.8) {
            let (limit, offset) =
                (pick(random, &[1, 1, 2, 3, 5, 10, 40]), pick(random, &[0, 0, 0, 1, 7, 30]));
            marked += &format!(" limit <<{limit}::bigint>> offset {offset}");
            expected = expected.map(|all| all.into_iter().skip(offset).take(limit).collect());
        }
        let plain = with_constants(&marked);
        let (mut sql, repeated) = match random.random_range(0..8) {
            0 => {
                let fetches = "fetch 1 from c; fetch 3 from c; fetch all from c";
                (format!("begin; declare c cursor for {plain}; {fetches}; rollback"), None)
            }
            1 => {
                let (prepare, execute) = with_parameters(&marked);
                (format!("deallocate all; {prepare}; {execute}"), Some(execute))
            }
            _ => (plain.clone(), None),
        };
        let mut actual = rows(send(&mut self.normal, &sql), is_ordered);
        if let Some(execute) = repeated {
            for _ in 1..EXECUTIONS {
                if actual == expected {
                    sql += &format!("; {execute}");
                    actual = rows(send(&mut self.normal, &execute), is_ordered);
                }
            }
        }
        self.record(&sql, &settings, (&expected, &actual), counts);
        let query = Query { sql: plain.clone(), is_ordered };
        self.check_with_fewer_rules(&query, &settings, &expected, counts)?;
        let plan = rows(send(&mut self.normal, &format!("explain (costs off) {plain}")), true);
        let lines = plan.iter().flatten().flatten().flatten();
        let plan: Vec<_> = lines.map(|line| String::from_utf8_lossy(line)).collect();
        let signs = grammar.alternatives(&format!("{rule}.plan"))?;
        Ok(!plan.is_empty() && shows(&format!("->  {}", plan.join("\n")), signs))
    }
}

fn shows(plan: &str, signs: &[&str]) -> bool {
    signs.iter().all(|sign| match sign.strip_prefix('!') {
        Some(absent) => !plan.contains(absent),
        None => plan.contains(sign),
    })
}

/// Generates the grammar productions for the types and values of the columns `a` and `b`. Both
/// types come from one randomly chosen group of comparable types.
fn type_rules(random: &mut StdRng) -> String {
    let group = match random.random_bool(0.75) {
        true => pick(random, &types::MIXED),
        false => &types::OTHERS[random.random_range(0..types::OTHERS.len())],
    };
    let mut text = String::new();
    let mut define = |rule: &str, alternatives: Vec<String>| {
        text += &format!("{rule}:\n  {}\n", alternatives.join(" // "));
    };
    let drawn = [(); 3].map(|()| pick_type(random, group));
    for (column, ty, number) in [("a", drawn[0], "i * 7 / 2"), ("b", drawn[1], "i * 5 / 3")] {
        let when = |(place, value)| format!("when {place} then {value}");
        let cases: Vec<String> = constants(ty).enumerate().map(when).collect();
        let value = format!("case {number} % {} {} end", cases.len() + 1, cases.join(" "));
        define(&format!("{column}_type"), vec![ty.name.to_owned()]);
        define(&format!("{column}_of_i"), vec![value]);
    }
    define("value", drawn.into_iter().flat_map(constants).collect());
    let casts = drawn.iter().filter(|_| group.has_total_casts).map(|ty| format!("::{}", ty.name));
    define("cast", casts.chain(["-".to_owned()]).collect());
    text
}

/// The sample values of `ty` as typed SQL constants. Braces are escaped, because the query
/// generator's grammar would expand them.
fn constants(ty: &'static Type) -> impl Iterator<Item = String> {
    ty.values.iter().map(|value| {
        let escaped = value.replace('\\', "\\\\").replace('{', "\\173").replace('}', "\\175");
        format!("e'{escaped}'::{}", ty.name)
    })
}

fn with_constants(marked: &str) -> String {
    marked.replace("<<", "(").replace(">>", ")")
}

/// Builds a PREPARE and an EXECUTE statement for a query, with parameters in place of the constants
/// that are marked by `<<` and `>>`.
fn with_parameters(marked: &str) -> (String, String) {
    let (mut sql, mut rest, mut values) = (String::new(), marked, Vec::new());
    while let Some((before, tail)) = rest.split_once("<<") {
        let (value, after) = tail.split_once(">>").expect("the grammar closes its marks");
        let (_, ty) = value.rsplit_once("::").expect("a marked constant has a type");
        values.push(value);
        sql += &format!("{before}(${}::{ty})", values.len());
        rest = after;
    }
    let arguments =
        if values.is_empty() { String::new() } else { format!(" ({})", values.join(", ")) };
    (format!("prepare q as {sql}{rest}"), format!("execute q{arguments}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A generated query marks each constant that can become a parameter with `<<` and `>>`.
    #[test]
    fn query_template_renders_with_literals_or_with_parameters() {
        let marked = "select <<1::int>> < <<'a'::text>>";
        assert_eq!(with_constants(marked), "select (1::int) < ('a'::text)");
        let (prepare, execute) = with_parameters(marked);
        assert_eq!(prepare, "prepare q as select ($1::int) < ($2::text)");
        assert_eq!(execute, "execute q (1::int, 'a'::text)");
    }

    #[test]
    fn plan_check_matches_required_and_forbidden_words() {
        assert!(shows("Limit Scan", &["Limit", "!Sort"]));
        assert!(!shows("Limit Sort", &["Limit", "!Sort"]));
        assert!(!shows("Scan", &["Limit", "!Sort"]));
    }
}
