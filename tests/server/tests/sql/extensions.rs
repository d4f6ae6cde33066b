//! Tests the extensions pg_trgm, intarray, moddatetime and tablefunc. The expected results are those of
//! PostgreSQL 16.

use tests::connect::connect;
use tests::{Options, Server};

use crate::cases::{Case, check_cases};

/// Functions, operators and indexes of intarray.
#[rustfmt::skip]
const INTARRAY: &[Case] = &[
    ("select sort('{2,1}'::int[])", "ERROR 42883"),
    ("create extension intarray", ""),
    ("select sort(a), sort(a, 'DESC'), uniq(a), icount(a), # a, idx(a, 1), a # 9 from (select '{3,3,1,3}'::int[] as a) t", "{1,3,3,3}|{3,3,3,1}|{3,1,3}|4|4|3|0"),
    ("select a + 7, a + b, a - 3, a - b, a | 2, a | b, a & b from (select '{3,5,1,3}'::int[] as a, '{5,9}'::int[] as b) t", "{3,5,1,3,7}|{3,5,1,3,5,9}|{5,1}|{1,3}|{1,2,3,5}|{1,3,5,9}|{5}"),
    ("select a @> b, a <@ b, a && b, a @> '{}' from (select '{3,5,1}'::int[] as a, '{5,5}'::int[] as b) t", "t|f|t|t"),
    ("select subarray(a, 2), subarray(a, 0, 2), subarray(a, -2), subarray(a, 2, -1), subarray(a, -9, 6), subarray(a, 9), subarray(a, 4, -3) from (select '{1,2,3,4,5}'::int[] as a) t", "{2,3,4,5}|{1,2}|{4,5}|{2,3,4}|{1,2}|{}|{}"),
    ("select sort('{{4,3},{2,1}}'::int[]), uniq('[0:2]={1,1,2}'::int[]), '[0:2]={1,5,2}'::int[] - 5, intset(4)", "{{1,2},{3,4}}|[0:1]={1,2}|[0:1]={1,2}|{4}"),
    ("select sort('{1,null}'::int[])", "ERROR 22004"),
    ("select sort('{2,1}'::int[], 'up')", "ERROR 22023"),
    ("create table tagged (id int primary key, tags int[])", ""),
    ("insert into tagged select g, array[g, g % 3] from generate_series(1, 30) g", ""),
    ("create index on tagged using gin (tags gin__int_ops)", ""),
    ("create index on tagged using gist (tags)", ""),
    ("set enable_seqscan = off", ""),
    ("select id from tagged where tags operator(public.@>) array[7, 1]", "7"),
    ("select count(*) from tagged where tags && array[0, 29]", "11"),
    ("select '1&(2|!3)'::query_int, ' 1|2|3 '::query_int, '!(1&2)|!!-010'::query_int, '-2147483648&(2&3)'::query_int, array['1|2'::query_int]", "1 & ( 2 | !3 )|( 1 | 2 ) | 3|!( 1 & 2 ) | !( !-8 )|-2147483648 & 2 & 3|{\"1 | 2\"}"),
    ("select ''::query_int", "ERROR 42601"),
    ("select (repeat('(', 500000) || '1|2)&3)|4' || repeat(')', 499998))::query_int", "( 1 | 2 ) & 3 | 4"),
    ("select '1 2'::query_int", "ERROR 42601"),
    ("select '1&'::query_int", "ERROR 42601"),
    ("select '(1'::query_int", "ERROR 42601"),
    ("select 'a'::query_int", "ERROR 42601"),
    ("select '2147483648'::query_int", "ERROR 42601"),
    ("select '- 1'::query_int", "ERROR 42601"),
    ("select a @@ '1&(2|3)', a @@ '!1|4', '!5'::query_int ~~ a, '{}'::int[] @@ '!1' from (select '{3,1}'::int[] as a) t", "t|f|t|t"),
    ("select '{1,null}'::int[] @@ '1'", "ERROR 22004"),
    ("select id from tagged where tags @@ '(7|8|9)&!2' order by id", "7 ; 9"),
    ("select count(*) from tagged where tags @@ '!0'", "20"),
    ("select count(*) from tagged where '4|!1'::query_int ~~ tags", "21"),
    ("create table saved as select '1 |2'::query_int as q", ""),
    ("select q, (select count(*) from tagged where tags @@ q) from saved", "1 | 2|20"),
];

#[tokio::test(flavor = "multi_thread")]
async fn intarray_matches_postgresql() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, INTARRAY).await;
}

/// What Quorate leaves out. Unlike the other tables, this one does not have PostgreSQL's results.
#[rustfmt::skip]
const REFUSED: &[Case] = &[
    ("create extension postgis", "ERROR 0A000"),
    ("select xpath('/a', '<a/>')", "ERROR 0A000"),
    ("select query_to_xml('select 1', true, true, '')", "ERROR 0A000"),
    ("create function xpath(text, text) returns text return 'own'; select xpath('/a', '<a/>')", "own"),
];

#[tokio::test(flavor = "multi_thread")]
async fn postgis_and_xml_functions_are_refused_as_unsupported() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, REFUSED).await;
}

/// A trigger whose function is in another schema, as dumps name it.
#[rustfmt::skip]
const MODDATETIME: &[Case] = &[
    ("create schema extras", ""),
    ("create table note (id int primary key, body text, changed timestamptz, seen timestamp)", ""),
    ("create trigger a before update on note for each row execute function moddatetime(changed)", "ERROR 42883"),
    ("create extension moddatetime schema extras", ""),
    ("create trigger a before update on note for each row execute function extras.moddatetime(changed)", ""),
    ("create trigger b before update on note for each row execute function extras.moddatetime('seen')", ""),
    ("select pg_get_triggerdef(oid) from pg_trigger where tgname = 'a'", "CREATE TRIGGER a BEFORE UPDATE ON public.note FOR EACH ROW EXECUTE FUNCTION extras.moddatetime('changed')"),
    ("insert into note values (1, 'x') returning changed is null", "t"),
    ("update note set body = 'y' returning changed = now(), seen = localtimestamp", "t|t"),
    ("create trigger c before update on note for each row execute function extras.moddatetime(body)", ""),
    ("update note set body = 'z'", "ERROR 09000"),
    ("drop extension moddatetime", "ERROR 2BP01"),
];

#[tokio::test(flavor = "multi_thread")]
async fn moddatetime_matches_postgresql() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, MODDATETIME).await;
}

/// Each form of `crosstab` and `connectby`.
#[rustfmt::skip]
const TABLEFUNC: &[Case] = &[
    ("create extension tablefunc", ""),
    ("create table sale (name text, month int, amount int)", ""),
    ("insert into sale values ('a', 1, 10), ('a', 2, 20), ('a', 3, 30), ('b', 2, 5), (null, 1, 7)", ""),
    ("select * from crosstab('select name, month, amount from sale order by 1, 2') as t(name text, x int, y int)", "a|10|20 ; b|5| ; |7|"),
    ("select * from public.crosstab('select name, month, amount from sale order by 1, 2', 2) as t(name text, x int)", "a|10 ; b|5 ; |7"),
    ("select * from crosstab('select name, month, amount from sale order by 1, 2') as t(name int, x int)", "ERROR 42804"),
    ("select * from crosstab('select name, month, amount from sale order by 1, 2') as t(name text, x text)", "ERROR 42601"),
    ("select * from crosstab('select 1, 2') as t(name int, x int)", "ERROR 22023"),
    ("select * from crosstab2('select name, month, amount::text from sale order by 1, 2')", "a|10|20 ; b|5| ; |7|"),
    ("select * from crosstab('select name, month, amount from sale order by 1, 2', 'values (2), (1)') as t(name text, feb numeric(4,1), jan text)", "a|20.0|10 ; b|5.0| ; ||7"),
    ("select * from crosstab('select name, amount, month, amount from sale order by 1, 3', 'select 3') as t(name text, extra int, mar int)", "a|10|30 ; b|5| ; |7|"),
    ("select * from crosstab('select name, month, amount from sale order by 1, 2', 'values (1), (1)') as t(name text, x int, y int)", "ERROR 42710"),
    ("select * from crosstab('select name, month, amount from sale order by 1, 2', 'values (1), (2)') as t(name text, x int)", "ERROR 42601"),
    ("create view pivot as select * from crosstab('select name, month, amount from sale order by 1, 2', 'select 2') as t(name text, feb int)", ""),
    ("select sum(feb) from pivot", "25"),
    ("create table tree (id int, parent int, place int)", ""),
    ("insert into tree values (1, null, 0), (2, 1, 1), (3, 1, 0), (4, 2, 0)", ""),
    ("select * from connectby('tree', 'id', 'parent', 'place', '1', 0, '/') as t(id int, parent int, level int, branch text, place int)", "1||0|1|1 ; 3|1|1|1/3|2 ; 2|1|1|1/2|3 ; 4|2|2|1/2/4|4"),
    ("select * from connectby('tree', 'id', 'parent', '1', 1) as t(id int, parent int, level int) order by id", "1||0 ; 2|1|1 ; 3|1|1"),
    ("select * from connectby('tree', 'id', 'parent', '1', 1, '~') as t(id int, parent int, level int)", "ERROR 42804"),
    ("update tree set parent = 4 where id = 1", ""),
    ("select * from connectby('tree', 'id', 'parent', '1', 0) as t(id int, parent int, level int)", "ERROR 42P19"),
    ("select count(*), abs(avg(x) - 5) < 1 from normal_rand(1000, 5, 2) x", "1000|t"),
];

#[tokio::test(flavor = "multi_thread")]
async fn tablefunc_matches_postgresql() {
    let server = Server::start(Options::default());
    check_cases(&connect(&server).await, TABLEFUNC).await;
}

#[rustfmt::skip]
const TEXT_CLASSES: &[Case] = &[
    ("create extension citext; create extension pg_trgm; create extension btree_gin", ""),
    ("create table person (mail citext, exclude (mail with =)); insert into person values ('Ann@Example.org'), ('ΟΔΟΣ')", ""),
    ("create index trigrams on person using gin (mail gin_trgm_ops); create index on person using gin (mail)", ""),
    ("insert into person values ('bob@other.org'); set enable_seqscan = off; set enable_indexscan = off", ""),
    ("select mail from person where mail like '%EXAMPLE%' or mail ~ '^BOB' order by 1", "Ann@Example.org ; bob@other.org"),
    ("select mail from person where mail = 'οδοσ'", "ΟΔΟΣ"),
    ("select mail from person where mail::text < 'B' or mail::text like '%OTHER%'", "Ann@Example.org"),
    ("select mail from person where mail % 'ann@exampel.org'", "Ann@Example.org"),
    ("select a ~<~ b, a ~<=~ b, a ~>~ b, a ~>=~ b from (values ('a'::citext, 'B'::citext)) t (a, b)", "t|t|f|f"),
    ("set local search_path = ''; select pg_get_constraintdef(oid) from pg_constraint where contype = 'x'", "EXCLUDE USING btree (mail WITH OPERATOR(public.=))"),
];

#[tokio::test(flavor = "multi_thread")]
async fn operator_classes_for_text_accept_citext() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    check_cases(&client, TEXT_CLASSES).await;
    let plan = tests::connect::rows(&client, "explain select from person where mail % 'ann'").await;
    assert!(plan.concat().contains("on trigrams"), "{plan:?}");
}
