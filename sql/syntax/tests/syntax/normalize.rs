//! Removal of constants and secrets from statement texts.

use syntax::normalize::{mask, normalize, redact};

/// The expected texts are those of `pg_stat_statements` in PostgreSQL 16.
#[test]
fn normalize_replaces_constants_with_parameters() {
    for (sql, expected) in [
        ("select 1", "select $1"),
        ("SELECT   1,  'x' /* c 5 */", "SELECT   $1,  $2 /* c 5 */"),
        (
            "select * from pg_class where relname = 'x' and oid = 5::int limit 10",
            "select * from pg_class where relname = $1 and oid = $2::int limit $3",
        ),
        (
            "select * from (values (1),(2)) v(a) where a in (1,2,3) order by 1",
            "select * from (values ($1),($2)) v(a) where a in ($3,$4,$5) order by 1",
        ),
        (
            "select e'a\\n' || $$x$$ || b'101'::text, date '2020-01-01', interval '1 day'",
            "select $1 || $2 || $3::text, date $4, interval $5",
        ),
        ("select $1::int + 4", "select $1::int + $2"),
        ("select current_setting('a.b', 1)", "select current_setting($1, $2)"),
        (
            "select a from t group by 1, a order by a, 2 limit 3",
            "select a from t group by 1, a order by a, 2 limit $1",
        ),
        ("select 'open", "select"),
        ("", ""),
    ] {
        assert_eq!(normalize(sql), expected, "{sql}");
    }
}

#[test]
fn mask_leaves_no_constant_or_comment() {
    let sql =
        "/* hush */ SELECT  \"A\", -1.5, $1, e'hu\\'sh'\n'more', $x$hush$x$ -- hush\n,b'1' limit 3";
    assert_eq!(mask(sql, 100), r#"SELECT "A", -?, $1, ?, ? ,? limit ?"#);
    assert_eq!(mask("select a, 'hush", 100), "select a,…");
    assert_eq!(mask("select name from t", 12), "select name…");
    assert_eq!(mask("alter role r set a.b to hush", 100), "alter role r set a.b to ?");
    assert_eq!(mask("SET a = on; update t set a = b", 100), "SET a = ?; update t set a = b");
}

#[test]
fn mask_hides_the_values_of_parameters_except_those_of_the_audit_log() {
    for sql in [
        "alter function f(int) set app.key = HUSH",
        "alter routine f set a.b to HUSH, HUSH set c.d from current set e.f = HUSH stable",
        "create or replace procedure p() set app.key = HUSH language sql as 'HUSH'",
        "alter role r set pgaudit.log = 'none'",
        "set local pgaudit.role to auditor; set app.pgaudit = HUSH; set session = HUSH",
        "alter function f set pgaudit.log from current set app.key = HUSH",
        "create function f() set pgaudit.log = 'all' as 'HUSH'",
        "alter table t alter c set default d",
    ] {
        let expected = sql.replace("'HUSH'", "?").replace("HUSH", "?");
        assert_eq!(mask(sql, 200), expected);
        assert_eq!(mask(&sql.replace(" HUSH", " \"HUSH\""), 200), expected);
    }
}

#[test]
fn redact_hides_a_secret_in_the_wrong_quotes() {
    for sql in [
        r#"create subscription s connection "user=u password=hush" publication p"#,
        r#"create subscription s conection "postgres://u:hush@h" publication p"#,
        "alter subscription s connection password=hush",
        "alter subscription s connection 'password=it'hush hush'",
        "select 1; create role r password hush",
        r#"alter user r with password "hush" login"#,
        "create role r password 'hush",
    ] {
        assert!(!redact(sql, false).contains("hush"), "{sql}");
    }
    let valid = r#"alter role r password 'a' login; select "password", 1"#;
    assert_eq!(redact(valid, false), normalize(valid));
    assert_eq!(redact(r#"select crypt("hush", 'a')"#, true), r#"select crypt("?", $1)"#);
}
