//! Views and expressions are stored both as a bound (name-resolved) tree and as SQL text. These
//! tests check that converting the tree back to syntax gives the same result as parsing the text.

use catalog::Catalog;
use catalog::bound::{self, Owner, Stored, Tree, Usage};
use ddl::DdlEnvironment;
use planner::bind::stored::{Context, Input};

use crate::session::Session;

fn run(session: &mut Session, script: &str) {
    let failures: Vec<String> = script
        .lines()
        .map(|statement| (statement, session.run(statement)))
        .filter(|(_, answer)| answer.starts_with("ERROR") || answer.starts_with("SYNTAX"))
        .map(|(statement, answer)| format!("{statement}\n{answer}"))
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn session_with(script: &str) -> Session {
    let mut session = Session::new();
    run(&mut session, include_str!("schema.sql"));
    run(&mut session, script);
    session
}

fn view_text(session: &Session, name: &str) -> String {
    let view = session.catalog().relation_by_name(catalog::PUBLIC, name).expect("the view exists");
    view.view.as_ref().expect("it is a view").query.clone()
}

/// Returns the stored definition `text` with its SQL part replaced by garbage. A stored definition
/// consists of a name-resolved tree and SQL, so a test can use the result to prove that only the
/// tree is read.
fn without_sql(text: &str) -> String {
    assert!(bound::is_bound(text), "{text} is unbound");
    let length = bound::sql(text).len();
    format!("{}{}", &text[..text.len() - length], ")".repeat(length))
}

/// Formats the syntax tree of a stored definition without its source positions, so that two trees
/// can be compared.
fn shape(catalog: &Catalog, owner: Owner<'_>, usage: Usage, text: &str) -> String {
    let syntax = match usage {
        Usage::Query => bound::statements(catalog, owner, text).map(|all| format!("{all:?}")),
        _ => bound::expression(catalog, owner, text).map(|expr| format!("{expr:?}")),
    };
    let syntax = syntax.unwrap_or_else(|failure| panic!("{text}: {}", failure.message()));
    let parts = syntax.split("location: ");
    parts.map(|part| part.trim_start_matches(|letter: char| letter.is_ascii_digit())).collect()
}

fn assert_view_lowers_to(session: &Session, text: &str, expected: &str) {
    let shape = |text| shape(session.catalog(), Owner::None, Usage::Query, text);
    assert_eq!(shape(text), shape(expected), "{}", bound::sql(text));
}

#[test]
fn stored_definition_tree_agrees_with_its_sql_text() {
    let session = session_with(include_str!("corpus.sql"));
    let catalog = session.catalog();
    let definitions: Vec<Stored<'_>> = bound::all_stored(catalog).collect();
    assert!(definitions.len() >= 60, "only {} definitions were found", definitions.len());
    for Stored { owner, usage, text, .. } in definitions {
        let (lowered, sql) = (shape(catalog, owner, usage, &without_sql(text)), bound::sql(text));
        assert_eq!(lowered, shape(catalog, owner, usage, sql), "{sql}");
    }
}

#[test]
fn stored_definition_keeps_its_column_types_when_converted_to_sql() {
    let session = session_with(include_str!("corpus.sql"));
    let catalog = session.catalog();
    for Stored { owner, usage, text, .. } in bound::all_stored(catalog) {
        let context = Context { view: &session, catalog, owner, usage, input: Input::Stored };
        let types = |text: &str| -> Vec<_> {
            let bound = context.text(text);
            let bound = bound.unwrap_or_else(|failure| panic!("{text}: {}", failure.message()));
            bound.outputs.iter().map(|(_, ty)| ty.oid).collect()
        };
        let tree = Tree::decode(text).expect("it is bound");
        let portable = tree.to_portable_sql(catalog, owner).expect("its objects exist");
        assert_eq!(types(&portable), types(&without_sql(text)), "{portable}");
    }
}

/// In the expected text, `{+}` stands for `OPERATOR(pg_catalog.+)`. `TWICE` and `EQUALS` stand for
/// the names of a user-defined function and operator, qualified with their OIDs.
#[test]
fn sql_of_stored_expression_keeps_precedence_constants_and_overloads() {
    for (written, expected) in [
        ("a - (a - 1)", "t.a {-} (t.a {-} 1)"),
        ("a + a * 2 - 1", "(t.a {+} (t.a {*} 2)) {-} 1"),
        ("-a + 1", "({-} t.a) {+} 1"),
        ("a * -1", "t.a {*} '-1'::integer"),
        ("c + -1.5", "t.c {+} '-1.5'::numeric"),
        ("5000000000", "'5000000000'::bigint"),
        ("(a + 1)::text", "(t.a {+} 1)::text"),
        ("a = 1 OR a = 2 AND NOT a = 3", "(t.a {=} 1) OR ((t.a {=} 2) AND (NOT (t.a {=} 3)))"),
        ("a IS NOT DISTINCT FROM 1", "t.a IS NOT DISTINCT FROM 1"),
        ("a NOT IN (1, 2)", "t.a NOT IN (1, 2)"),
        ("(e[1:2])[1]", "(t.e[1:2])[1]"),
        ("ps[1].ys[2]", "t.ps[1].ys[2]"),
        ("twice(a)", "TWICE(t.a)"),
        (
            "NULLIF('ok'::mood, 'sad'::mood)",
            "CASE WHEN 'ok'::public.mood EQUALS 'sad'::public.mood THEN NULL ELSE 'ok'::public.mood END",
        ),
    ] {
        let session = session_with(&format!("CREATE VIEW v AS SELECT {written} AS x FROM t"));
        let twice =
            session.catalog().routines().find(|one| one.name == "twice").expect("twice").oid;
        let equals = session.catalog().operators().next().expect("the = of mood").oid;
        let expected = expected
            .replace('{', "OPERATOR(pg_catalog.")
            .replace('}', ")")
            .replace("TWICE", &format!("\"{twice}\".public.twice"))
            .replace("EQUALS", &format!("OPERATOR(\"{equals}\".public.=)"));
        let text = without_sql(&view_text(&session, "v"));
        assert_view_lowers_to(&session, &text, &format!("SELECT {expected} AS x FROM public.t"));
    }
}

#[test]
fn view_with_long_operator_chain_converts_back_to_its_stored_sql() {
    let sum = vec!["a"; 1_900].join(" + ");
    limits::catch(|| {
        let session = session_with(&format!("CREATE VIEW v AS SELECT {sum} AS x FROM t"));
        let text = view_text(&session, "v");
        let query = bound::query(session.catalog(), &without_sql(&text))?;
        assert_eq!(query.to_string(), bound::sql(&text));
        types::SqlResult::Ok(())
    })
    .expect("the stack suffices");
}

/// DDL does not update another session's temporary views, so their stored definitions can refer to
/// renamed or dropped objects. The test simulates such a view: it saves a view's stored text before
/// running DDL, and converts that text afterwards.
#[test]
fn stored_view_converts_to_sql_after_its_table_is_renamed_or_dropped() {
    let mut session = session_with(
        "CREATE VIEW v AS SELECT f FROM u\nCREATE VIEW w AS SELECT ROW(1, NULL)::pair AS r",
    );
    let (reads_table, builds_row) = (view_text(&session, "v"), view_text(&session, "w"));
    run(&mut session, "ALTER TABLE u RENAME TO u2\nALTER TABLE u2 RENAME f TO g");
    assert_view_lowers_to(&session, &reads_table, "SELECT u2.g AS f FROM public.u2");
    run(&mut session, "DROP TABLE u2 CASCADE\nALTER TYPE pair RENAME ATTRIBUTE x TO z");
    assert_view_lowers_to(&session, &reads_table, "SELECT u.f FROM public.u");
    assert_view_lowers_to(&session, &builds_row, bound::sql(&builds_row));
}

/// Two equal defaults can have different stored text, depending on the release that stored them and
/// on whether a cast was written explicitly.
#[test]
fn inherited_defaults_are_compared_by_meaning() {
    let mut session = session_with(
        "CREATE TABLE implied (a float8 DEFAULT sqrt(2))\n\
         CREATE TABLE written (a float8 DEFAULT sqrt(2::float8))\n\
         CREATE TABLE different (a float8 DEFAULT sqrt(3))\n\
         CREATE TABLE child () INHERITS (implied, written)",
    );
    assert!(session.catalog().relation_by_name(catalog::PUBLIC, "child").is_some());
    let answer = session.run("CREATE TABLE refused () INHERITS (implied, different)");
    assert!(answer.contains("inherits conflicting default values"), "{answer}");
}
