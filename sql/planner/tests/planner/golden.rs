//! Golden tests: queries with the plan or the error they must give.
//!
//! Each test case in a golden file consists of a query, a line `----`, the expected output and an
//! empty line. `UPDATE_GOLDEN=1` rewrites the expected output.

use planner::{ExplainOptions, PlanOptions, explain, plan_statement};

use crate::fake;

fn run(sql: &str) -> String {
    let catalog = fake::Catalog::new();
    let statements = match syntax::parse(sql) {
        Ok(statements) => statements,
        Err(failure) => return format!("{}: {}", failure.sqlstate, failure.message),
    };
    let options = PlanOptions::default();
    match plan_statement(&statements[0].statement, &catalog, &options) {
        Ok(plan) => {
            let show = ExplainOptions { costs: false, ..ExplainOptions::default() };
            let mut lines = explain(&plan, &show, None);
            let names: Vec<String> =
                plan.root.columns.iter().map(|column| column.name.clone()).collect();
            lines.push(format!("columns: {}", names.join(", ")));
            if !plan.parameters.is_empty() {
                let types: Vec<String> =
                    plan.parameters.iter().map(|ty| ty.oid.to_string()).collect();
                lines.push(format!("parameters: {}", types.join(", ")));
            }
            if plan.is_trivial {
                lines.push("trivial".to_owned());
            }
            lines.join("\n")
        }
        Err(failure) => {
            let fields = failure.fields();
            let mut text = format!("{}: {}", fields.sqlstate, fields.message);
            if let Some(location) = fields.location {
                text.push_str(&format!(" @{location}"));
            }
            for (word, value) in [("detail", &fields.detail), ("hint", &fields.hint)] {
                if let Some(value) = value {
                    text.push_str(&format!("\n{word}: {value}"));
                }
            }
            text
        }
    }
}

fn check(name: &str) {
    let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path).expect("the golden file is there");
    let update = std::env::var_os("UPDATE_GOLDEN").is_some();
    let mut rewritten = String::new();
    let mut failures = String::new();
    for block in text.split("\n\n").filter(|block| !block.trim().is_empty()) {
        let (query, expected) = block.trim().split_once("\n----").unwrap_or((block.trim(), ""));
        let actual = run(query);
        rewritten.push_str(&format!("{query}\n----\n{actual}\n\n"));
        if actual.trim() != expected.trim() {
            failures
                .push_str(&format!("query: {query}\nexpected:\n{expected}\nactual:\n{actual}\n\n"));
        }
    }
    if update {
        std::fs::write(&path, rewritten).expect("the golden file can be written");
    } else {
        assert!(failures.is_empty(), "{failures}");
    }
}

#[test]
fn query_plans_match_golden_file() {
    check("plans.txt");
}

#[test]
fn nested_query_plans_match_golden_file() {
    check("more.txt");
}

#[test]
fn planner_errors_match_golden_file() {
    check("errors.txt");
}

/// A cascaded CHECK OPTION also checks the underlying views, innermost first.
#[test]
fn view_writes_include_check_option_conditions() {
    use planner::plan::Operator;
    let catalog = fake::Catalog::new();
    let names = |sql: &str| -> Vec<String> {
        let statements = syntax::parse(sql).expect("it parses");
        let options = PlanOptions::default();
        let plan = plan_statement(&statements[0].statement, &catalog, &options).expect("it plans");
        let checks = match plan.root.operator {
            Operator::Insert(insert) => insert.view_checks,
            Operator::Update(update) => update.view_checks,
            _ => Vec::new(),
        };
        checks.into_iter().map(|check| check.name).collect()
    };
    assert_eq!(names("INSERT INTO seniors (person, years) VALUES (1, 70)"), ["adults", "seniors"]);
    assert_eq!(names("UPDATE seniors SET years = 3"), ["adults", "seniors"]);
    assert!(names("UPDATE adults SET age = 3").is_empty());
}

#[test]
fn long_in_and_or_lists_plan_in_linear_time() {
    let items: Vec<String> = (0..100_000).map(|number| number.to_string()).collect();
    let sql = format!("SELECT name FROM users WHERE id IN ({})", items.join(","));
    let plan = run(&sql);
    assert!(plan.contains("users_pkey") || plan.contains("Seq Scan"));
    let terms: Vec<String> = (0..20_000).map(|number| format!("age = {number}")).collect();
    let sql = format!("SELECT name FROM users WHERE {}", terms.join(" OR "));
    assert!(run(&sql).contains("Seq Scan"));
}

#[test]
fn planning_deeply_nested_queries_does_not_overflow_the_stack() {
    let nested = |depth: usize| {
        [
            format!("SELECT {}1{}", "abs(".repeat(depth), ")".repeat(depth)),
            format!("{}SELECT 1{}", "SELECT * FROM (".repeat(depth), ") s".repeat(depth)),
            format!("{}SELECT 1{}", "SELECT (".repeat(depth), ")".repeat(depth)),
        ]
    };
    let is_plan = |output: &str| output.contains("\ncolumns: ");
    for output in nested(20).map(|sql| run(&sql)) {
        assert!(is_plan(&output), "{output}");
    }
    for output in nested(390).map(|sql| run(&sql)) {
        assert!(is_plan(&output) || output.starts_with("54001: "), "{output}");
    }
}

#[test]
fn planner_rewrites_negated_and_nested_conditions_to_use_indexes() {
    for sql in [
        "SELECT name FROM users WHERE NOT (id <> 1 OR age = 3)",
        "SELECT name FROM users WHERE (id = 1) = true",
        "SELECT name FROM (SELECT name, id <> 1 AS other FROM users) u WHERE other = false",
        "SELECT name FROM users WHERE id < ANY ('{3,NULL,7}') ORDER BY id LIMIT 1",
        "SELECT name, total FROM users FULL JOIN orders USING (id) WHERE id = 1",
        "SELECT name FROM users FULL JOIN strict USING (id) WHERE id = 1",
        "SELECT * FROM (SELECT * FROM users FOR UPDATE) u WHERE id = 1",
    ] {
        let plan = run(sql);
        assert!(plan.contains("Index Cond") && !plan.contains("Seq Scan"), "{sql}\n{plan}");
    }
}

#[test]
fn filter_on_rank_stops_a_window_early_only_without_partition_by() {
    for (call, is_limited) in [
        ("rank() OVER (ORDER BY id)", true),
        ("dense_rank() OVER (ORDER BY id)", true),
        ("count(*) OVER (ORDER BY id)", true),
        ("count(age) OVER (ORDER BY id)", false),
        ("count(*) OVER (ORDER BY id ROWS 1 PRECEDING)", false),
        ("rank() OVER (PARTITION BY age ORDER BY id)", false),
    ] {
        let plan = run(&format!("SELECT * FROM (SELECT id, {call} r FROM users) u WHERE r <= $1"));
        assert_eq!(plan.contains("Limit"), is_limited, "{call}\n{plan}");
    }
}
