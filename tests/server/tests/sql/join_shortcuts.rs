//! Tests the rewrites and the run-time checks that keep the intermediate results of joins small. The
//! expected results are those of PostgreSQL 16.

use tests::connect::{connect, rows};
use tests::{Options, Server};
use tokio_postgres::Client;

use crate::cases::check_cases;

#[rustfmt::skip]
const SETUP: &[&str] = &[
    "create table a as select g id, g % 5 k, nullif(g * 7 % 100, 14) v, nullif(g % 3, 0) = 1 f, 't' || g % 40 t from generate_series(1, 300) g",
    "create table b as select g id, g % 4 k, nullif(g * 11 % 100, 22) v, 't' || nullif(g % 30, 3) t from generate_series(1, 300) g",
    "create table s as select g id, g % 3 v from generate_series(1, 4) g",
    "analyze a, b, s",
];

/// A query, its result, and the most rows that all of its plan nodes together may return.
#[rustfmt::skip]
const QUERIES: &[(&str, &str, Option<u64>)] = &[
    // Conditions that never hold, and equalities in disguise.
    ("select count(*) from a join b on a.k = b.k where a.v <> a.v", "0", Some(2)),
    ("select count(*) from a, b where a.f and not a.f", "0", Some(2)),
    ("select count(*) from a where v between null and k", "0", Some(2)),
    ("select count(*) from a where v not in (1, null) or v is distinct from v", "0", Some(2)),
    ("select count(*), count(*) filter (where v = v) from a where v >= v or v in (k, v)", "297|297", None),
    ("select count(*) from a join b on not (a.v <> b.id)", "294", None),
    ("select count(*), count(b.id) from a left join b on b.v between a.v and a.v", "888|882", None),
    ("select count(*) from a cross join b left join s on false where a.v * s.v not between b.k and b.v", "0", Some(2)),
    ("select count(*) from a where v not in (select a.id from s where 1 < 1 union all select id + 50 from b)", "150", None),
    ("select count(*) from a where (k, k) in (select v, v from s except select id, id from b where false and a.f)", "180", Some(1_000)),
    ("select count(*) from a join b on a.id < b.v left join s on s.id = a.k where b.v is null", "0", None),
    ("select count(*) from a join b on a.id = b.v right join s on s.id + 98 = a.id where b.v is null", "3", None),
    ("select count(b.id) from (select * from a where id <= 20) a left join b on a.v < b.v, (select max(x.v) m from a x, b y where x.id = y.id having max(x.v) > 100) z", "0", Some(1_300)),
    ("select count(*) from a full join b on a.v = b.v where not (b.v = a.v)", "0", None),
    ("select count(*) from a where v < k and v >= k", "0", Some(2)),
    ("select count(*) from a join b on a.v <= b.v where not (b.v > a.v)", "882", None),
    ("select count(*) from a left join b on a.v = b.v and a.v < b.v", "300", None),
    // Duplicates that make no difference.
    ("select distinct a.k from a left join b on b.k = a.k order by 1", "0 ; 1 ; 2 ; 3 ; 4", Some(400)),
    ("select max(a.v), count(distinct a.k) from a, b", "99|5", Some(700)),
    ("select max(a.v), count(a.k) from a, b where b.id < 4", "99|900", None),
    ("select distinct b.k from a join b on a.v < b.k - 1 order by 1", "2 ; 3", None),
    ("select count(*) from s where exists (select from a left join b on a.k = b.k where a.v + s.id > 100)", "3", None),
    ("select count(*) from (select a.k from a left join b on a.k = b.k intersect all select k from b) x", "300", None),
    // The keys of a hash join filter the joins below it.
    ("select count(*), count(b.id) from a cross join b right join s on a.v + b.v = nullif(s.id, s.id)", "4|0", Some(100)),
    ("select count(*), sum(b.v) from s left join (a cross join b) on a.id + 0 = s.id", "1200|59136", Some(10_000)),
    ("select count(*), count(x.n) from s left join (select a.id, (select count(*) from b where b.v > a.id) n from a, s t) x on x.id * 2 = s.id", "10|8", None),
    ("select count(*) from s left join (select a.id, 10 / (a.id - 7) q from a join b on b.id = a.id and b.v <> 7 + a.k - a.k and a.id <> 7) x on x.q = s.id", "9", None),
    // Left joins among inner joins, and joins of two joins.
    ("select count(*) from a cross join b left join s on s.id = a.id where s.v > 1 or a.id = 299", "600", None),
    ("select count(*), sum(b.v) from a left join b on a.v < b.v join s on s.id + 0 = a.id and (b.id is null or b.k < s.id)", "457|27834", Some(10_000)),
    ("select count(*) from a join s on s.id + 0 = a.id join b on b.v > a.v join s t on t.id + 0 = b.id", "7", Some(3_000)),
    // LATERAL subqueries that only filter.
    ("select count(n) from a left join lateral (select * from (select count(*)::int n from b group by id) g where n < a.v) x on n = a.id", "300", Some(5_000)),
    ("select count(*), count(x.w) from a left join lateral (select a.v + b.v w from b where b.v > a.id + 90) x on true", "400|87", Some(5_000)),
    ("select count(*) from a, lateral (select k, count(*) from b where a.id < 3 group by k) x", "8", Some(1_000)),
    ("select count(*) from a left join lateral (select 1 / a.k q from b where a.k <> 0 and b.id < 3) x on true where q = 1", "120", None),
    ("select count(*), sum(w) from a join lateral (select distinct b.v, a.k + b.k w from b) x on a.id = x.v join s on s.id = x.v where s.v - a.k <> a.id - a.k", "2|8", None),
    ("select count(*), count(s.id) from a left join lateral (select distinct b.v, a.k + b.k w from b) x on a.id = x.v left join s on s.id + 20 = x.v", "300|3", None),
    ("select count(*), count(s.id) from a join lateral (select distinct b.v, a.k + b.k w from b) x on a.id = x.v full join s on s.id + 20 = x.v", "99|4", None),
    ("select count(*) from s left join lateral (select k from b where id in (select a.v + s.v from a) group by k) x on x.k = s.id", "4", Some(10)),
    ("select count(*) from s left join lateral (select y.k from a, lateral (select k from b where b.k = a.k offset 0) y where a.id <= s.id group by 1) x on true", "9", None),
    ("select count(*) from s left join lateral (select b.k from a left join b on b.id = a.id and b.k = s.v group by 1) x on true", "8", None),
    // Nested loops that compare operands of each side.
    ("select count(*) from a join b on a.t < b.t and (a.f or b.v is not distinct from a.v)", "12349", None),
    ("select count(*), count(b.id) from a left join b on a.f and not (a.v + 1 >= b.v) and a.id in (select id from s where s.v < a.k)", "509|210", None),
    ("select count(*) from a where not exists (select from b where b.v > a.v + 50 and b.t >= a.t)", "156", None),
    ("select count(*) from a join b on case when a.k = 0 then false else 100 / a.k > b.v end or a.v > b.v + 90", "36765", None),
    ("select count(*) from a join b on a.k + b.k > 50 and 100 / a.k > b.v", "0", None),
    ("select count(*) from a join b on a.v < b.v and 100 / (a.id - 250) > b.v", "ERROR 22012", None),
    // Conditions that reach a scan below a join.
    ("select count(*) from a left join b on a.k = b.k where case when b.k = 0 then b.t else b.t || 'x' end like '_'", "0", Some(700)),
    ("select count(*) from a left join s on s.id = a.id where case when s.v = 0 then s.id else a.id end > 2", "298", None),
    ("select sum(n) from (select a.id, count(*) n from a join b on a.k = b.k group by a.id) g where (select count(*) from s where s.id > g.id) > 2", "75", Some(3_000)),
    ("select count(*) from (select from a left join s on s.id = a.id group by a.id having count(*) > 1 and (select max(v) from b where b.id < a.id or b.k = a.id) > 3) g", "0", Some(1_000)),
    ("select count(*) from (select avg(id) n, max(id) m from s group by v) g where m not in (select v from b where v > 9) and n + n = 70", "0", Some(20)),
    // Repeated scans beyond the values of a column.
    ("select count((select 1 from b where b.v >= 300 - a.id limit 1)), count((select 1 from b where not (150 - a.id <= -b.v) limit 1)) from a", "100|248", None),
    ("select sum((select count(*) from b where b.v < a.id - 200 and b.k <> a.k)), count((select 1 from b where b.t > 't' || 999 - a.id limit 1)) from a", "11946|201", None),
    ("select count((select 1 from b where b.v > 1000 + 1000 / (a.id - 250) limit 1)) from a", "ERROR 22012", None),
    ("select sum((select count(*) from b where b.k + a.id < 0 and b.v > (case when a.id > 20 then 'NaN'::numeric else 1 end)::int)) from a", "0", None),
    ("select sum((select count(*) from b where b.k + a.id < 0 and b.t > repeat('xx', a.id / 200 * 2000000000))) from a", "0", None),
    // Only the first rows.
    ("select count(*) from a where a.id < 0 or exists (select from b x join b y on x.k = y.k where a.id <> x.id and a.id <> y.id and 1000 / y.id > 0)", "300", Some(15_000)),
    ("select count(*) from a where a.id < 0 or exists (select from b x join b y on x.k = y.k where a.v <> x.v and a.id <> y.id)", "297", Some(10_000)),
    ("select count(*) from a where a.id < 0 or exists (select from b x join b y on x.k = y.k where x.v > a.v and y.id > a.id and x.t < y.t)", "292", None),
    ("select count(*) from s where s.id < 0 or exists (select from a x join a z on x.id < z.id join b y on y.id + 100 = x.k where x.id <> s.id and z.id <> s.id and y.id > s.id)", "0", Some(5_000)),
    ("select count(*) from s where s.id < 0 or exists (select from a x join b y on x.t::int = y.k where x.id <> s.id and y.id > s.id + 900)", "0", None),
    ("select a.id, abs(a.v), b.id from a, b order by 1, 2, 3 limit 2", "1|7|1 ; 1|7|2", Some(5_000)),
    ("select a.v, b.id from a join b on a.k <> b.k order by 1, 2 limit 2", "0|1 ; 0|1", Some(3_000)),
    ("select 3 in (select id from a), 1000 not in (select id from a), null::int in (select id from a where id < 0)", "t|t|f", None),
    ("select count(*) filter (where v in (select v from b)), count(*) filter (where id not in (select v from b)) from a", "294|0", None),
    ("select count(*) from s, a where a.v > all (select v - 20 from b where b.k <= s.id and v > 0) or a.id in (select v from b where b.id < s.id * 9)", "309", None),
    ("select count(*) from (select id from a where v + id < 0 except select x.id from a x, b) e", "0", Some(2)),
    ("select count(*) from (select x.id from a x, b intersect select id from s where v + id < 0) e", "0", Some(2)),
    ("select exists (select from a full join b on a.v = b.v), exists (select from (select * from a where v + id < 0) x full join s on x.id = s.id)", "t|t", None),
    ("select exists (select from (select * from a where v + id < 0) x full join (select * from s where v > id) y on x.id = y.id)", "f", None),
    ("select count(*), max(1) from a full join b on a.v = b.v", "894|1", None),
    ("select count(*) from s, lateral (select distinct a.k from a where not exists (select from b where s.id > 1)) x", "5", Some(1_000)),
    ("select count(*) from (select nullif(2, 0) n, k from a group by id, k) x join s on x.n = s.id where nullif(1, 1) is null", "300", None),
    ("select count(*) from a, lateral (select b.v + 1 w from b where a.id in (select id * 2 from s union all select v + 0 from b)) x, s where x.w = s.id * 30", "882", None),
    // Conditions that have one value for all rows of a subquery.
    ("select count(n) from (select rank() over (order by v + id) n from s where v > 5 and (select count(*) from a, b) > 0) x", "0", None),
    ("select count(*) from s where (select count(*) from a, b) > 0 and not exists (select from b)", "0", Some(100)),
    ("select count(*) from a where exists (select from (select k, count(*) from b group by k) x where a.v is null)", "3", Some(1_000)),
    ("select count(*) from a where not exists (select from (select distinct k from b) x where a.f limit 1)", "200", None),
    ("select count(*) from a where exists (select count(*) from b where a.v is null)", "300", None),
    ("select count(*) from a where exists (select k from b where a.f group by k having count(*) > 75) or exists (select k from b where a.f group by rollup (k) offset 4)", "100", None),
    ("select count(*) from a where exists (select k from b where a.f group by k offset 3) and not exists (select k from b where a.k = 1 group by k offset 4)", "100", None),
    ("select count(*) from (select a.id, exists (select from s) e from a) x join b on b.id = x.id where not x.e", "0", Some(10)),
    ("select count(*) from (select a.id, exists (select from s) e from a) x right join b on b.id = x.id + 9 and (x.e or x.id = 1) where x.e is null", "9", None),
    ("select greatest(null::int, 6, 2), least(null::int, 6, 2), least(null::int, null::int), nullif(1, 2.5), nullif(3, null::int)", "6|2||1|3", None),
    ("select count(*) from a, lateral (select distinct a.k, exists (select from s where s.id > a.k) from b) x", "300", Some(2_000)),
    // Equalities that follow from others.
    ("select count(*) from s join a on a.k = s.id join b on b.v + 1 = a.k where b.id > s.v", "720", None),
    ("select count(*) from s join a on a.v = s.id join b on b.k + 1 = a.v and b.k + 1 = s.id join s t on t.v + 1 = s.id and t.id = b.k + 1", "0", None),
    ("select count(*), count(t.id) from s join a on a.v = s.id left join s t on t.id = a.k join b on b.k * 2 = s.id and b.v + 0 = a.v", "0|0", None),
    ("select count(*), count(*) filter (where v is not distinct from 7) from a where not (v is distinct from 7) or v is not distinct from null", "6|3", None),
    // Conditions of a subquery that are the same for all outer rows, or that reject the NULLs of an outer join.
    ("select count(*) from a, lateral (select * from (select id, count(*) n from b group by id) g where g.n between a.v and 0) x", "0", Some(3_000)),
    ("select count(*) from s where not exists (select from a left join b on a.k = b.k where b.v = s.v)", "0", None),
    ("select count(*) from s where exists (select from a left join b on a.k = b.k where b.v is not distinct from nullif(s.v, 1) and a.k = s.id)", "2", None),
    ("select count(*) from (select a.id, 10 = all (select v from s) e from a) x join b on b.id = x.id where x.e", "0", Some(10)),
    // The keys of a hash join filter the input of a grouping.
    ("select count(*), sum(g.n) from (select id, count(*) n from a group by id) g join s on s.id = g.id", "4|4", Some(120)),
    ("select count(*), sum(g.n) from (select v, count(*) n from a group by v having 1 / (count(*) - 1) >= 0) g join (select id * 7 v from s) x on x.v + 0 = g.v", "3|9", None),
    ("select count(*) from (select (id % 2 || '.' || repeat('0', id % 3 + 1))::numeric n, count(*) c from a group by 1) g join (values ('1.00'), ('0.000'), ('1.0'), ('1.000')) x (t) on g.n::text = x.t and g.c = 150 where g.n = 1", "1", None),
    ("select count(*), sum(g.n) from (select k, v, count(*) n from a group by rollup (k, v)) g join s on s.id = g.k", "84|480", None),
    ("select count(*) from (select distinct id, t from a) g join s on s.id = g.id", "4", Some(120)),
    // Joins by a narrow range.
    ("select count(*), sum(a.id * b.id) from a join b on b.v between a.v - 1 and a.v + 1", "2628|59853870", None),
    ("select count(*), count(b.id), sum(b.id) from a left join b on b.v > a.v + 95 and a.id <> b.id", "378|90|10620", None),
    ("select count(*), sum(a.id) from a where not exists (select from b where b.t < a.t and b.t >= 't1')", "15|2248", None),
    ("select count(*), sum(b.id) from a join b on a.id / 3.0 >= b.id * 10 and not (a.id / 3.0 < b.v)", "990|3680", None),
    // A LATERAL side does not run for a left row that cannot match, and reads constants directly.
    ("select count(*), count(x.v) from a left join lateral (select distinct b.v + a.id v from b) x on a.id < 0", "300|0", Some(1_000)),
    ("select count(*), count(x.v) from a left join lateral (select b.v from b where b.id > a.id order by 1 limit 1) x on x.v = nullif(a.k, a.k)", "300|0", Some(1_000)),
    ("select count(*) from (select id, 0 z from a offset 0) l, lateral (select k, count(*) from b where b.id < l.z group by k) x", "0", None),
    // Outer values that only switch a subquery on or off.
    ("select count(*) from a where exists (select from b where a.v < 5 group by k)", "15", None),
    ("select count(*) from a where not exists (select from b where a.f group by k)", "200", None),
    ("select count(*) filter (where p), count(*) filter (where not p), count(*) filter (where q), count(*) filter (where not q) from (select a.id in (select v from b where a.f) p, a.id > all (select v from b where a.v > 50 and v > 0) q from a) x", "32|200|251|49", None),
    ("select count(*) from a where (exists (select from b where a.f group by k))::int between 1 and a.k", "80", None),
    ("select count(*) from a where null::int <> any (select v from b where b.id < (select max(id) from s where s.v = b.k))", "0", Some(2)),
    // Inputs that are the same in every run, beside others.
    ("select count(*) from a where a.id in (select count(*)::int from b group by k union all select s.id from s where s.v < a.id)", "3", None),
    ("select count(*) from a where exists (select from (select k, count(*) n from b group by k) g where exists (select from s where s.id + g.k > a.id))", "6", None),
    // A join that multiplies rows which are then ignored.
    ("select count(distinct a.id) from a join b on a.k = b.k", "240", Some(1_500)),
    // DISTINCT and set operations with padded and long strings.
    ("select count(*) from (select distinct (t || repeat(' ', id % 3))::bpchar, repeat(k::text, 300) from a) x", "40", None),
    ("select count(*) from (select t::bpchar, repeat('x', 300) from a intersect all select (t || ' ')::bpchar, repeat('x', 300) from b) x", "222", None),
    // Sort keys that are equal in their first bytes, or exceed 64 bits.
    ("select md5(string_agg(id::text, ',')) from (select id from a order by nullif('prefix--' || t, 'prefix--t1') desc nulls last, id) x", "25b1e7c74ed7adac47b7d693dd11bd8f", None),
    ("select md5(string_agg(id::text, ',')) from (select id from a order by (v - 50) * 1e18 nulls first, id desc) x", "7bfb9e6eddd9645cdafaf075638fc92a", None),
    ("select md5(string_agg(id::text, ',')) from (select id from a order by round(v / 7.0, k) desc, id) x", "618ed970b32a1f948648cb0753105a49", None),
    // A costly condition without columns waits for the first row of a cheap input.
    ("select count(*) from s where s.v > 5 and not exists (select from a join b on a.k = b.k and a.t < b.t and a.v = b.id + 500::bigint)", "0", Some(2)),
    ("select count(*) from s where s.v > 0 and not exists (select from a join b on a.k = b.k and a.t < b.t and a.v = b.id + 500::bigint)", "3", None),
    ("select count(*) from a where v in (null, null) or v not in (null, null)", "0", Some(2)),
    // A hash join reuses the matches of an earlier row.
    ("select count(*), sum(b.v) from a join b on a.k % 2 = b.k % 2 and b.v between a.k * 10 and a.k * 10 + 5", "2520|56520", None),
    ("select count(*), count(a.id), count(b.id) from a full join b on a.k % 3 = b.k % 2 and b.v < a.k * 9 and a.f", "2547|2340|2307", None),
    ("select count(*) from a where not exists (select from b where b.k % 2 = a.k % 2 and b.v > 95 + a.k)", "60", None),
    ("select count(*) from a join b on a.k % 2 = b.k % 2 and 10 / (b.id - 299 + a.k) > 1", "540", None),
    // A condition on values that a LATERAL subquery only passes on.
    ("select count(*) from a join lateral (select abs(a.id) x, n from (select k, count(*) n from b group by k) g where g.n > a.k) l on l.x = a.v", "4", None),
    ("select count(*), count(l.n) from a left join lateral (select a.k + 1 x, n from (select k, count(*) n from b group by k) g where g.n > a.v) l on l.x = 2", "435|180", None),
    // A grouped view is searched by a converted value.
    ("select count(*) from a left join lateral (select coalesce(g.id, a.k) x, a.v > g.m y from (select id, sum(k)::int n, max(v) m from b group by id) g where g.n = a.k) l on l.x = a.id where l.y", "27", None),
    // The join order for the first rows is also good for all rows.
    ("select count(*) from (select from a, b, a c where a.id + 0 = c.id * 150 and a.v is distinct from b.v limit 5) x", "5", Some(2_000)),
    ("select count(*), count(nullif(v, null)) from a", "300|297", None),
    // An outer join that keeps only its rows without a match is an anti-join.
    ("select count(*), count(b.v), max(b.t) from a left join b on a.k = b.k where b.k is null", "60|0|", Some(700)),
    ("select a.id, b, coalesce(b.v, -1) from b right join a on a.k = b.k and b.v > 0 where b.k is null and a.id < 10 order by b.id, 1", "4||-1 ; 9||-1", Some(700)),
    ("select count(*) from a left join b on a.k = b.k where b.v is null", "240", None),
    ("select count(*) from (select row(v, v) r from a) x left join (select row(v, v) r from b) y on x.r = y.r where y.r is null", "12", None),
    ("select count(*) from a join b on a.id = b.id and a.f where a.f is null or not a.f", "0", None),
    ("select count(*) from a join b on a.k = b.k and a.v > 3 where a.v is null", "0", Some(2)),
    ("select count(*) from a left join b on b.v <> b.id where b.v is null", "0", Some(700)),
    // Three columns are equal, and one has far more values than the others.
    ("select count(*) from a join b on a.k = b.id join b c on c.k = b.id join s on s.id = a.id", "225", Some(2_000)),
    // A grouping is computed once if no search can use the outer value.
    ("select count(*) from a where exists (select from (select k, count(*) from b group by k) g where a.v in (g.k, a.id))", "13", Some(4_000)),
    ("select sum((select sum(q) from (select k, sum(1 / k) q from b group by k) g where g.k <> s.id - s.id)) from s", "300", None),
    // Outer values switch a subquery off.
    ("select count(*) from a where a.k <> all (select b.v - a.k from b where a.id < 3)", "298", Some(2_000)),
    ("select count(*) from a where (a.v in (select b.v + a.k from b where a.f)) is null", "4", None),
    ("select count(*) from a where a.id in (select v + a.k from b union select id from s)", "99", None),
    // Joins by an OR.
    ("select count(*), sum(b.id) from a join b on a.id in (b.id - b.k, b.v, b.id + 1)", "886|134038", None),
    ("select count(*), count(b.id) from a left join b on a.id = b.v or b.id = 7 or a.v is null or a.t = b.t and b.id between a.id and a.id + 9", "1569|1569", None),
    ("select count(*) from a where not exists (select from b where b.v is not distinct from a.v and b.id > a.id or b.id = a.k)", "12", None),
    ("select count(*) from a join b on a.id = b.id + 1 or 100 / (a.id - 290) = b.v", "ERROR 22012", None),
    // A left join omits the pairs that the filter above it drops.
    ("select count(*), count(b.id) from a left join b on a.f where coalesce(b.v, 0) = 0 and (b.id is null or b.id > a.id)", "502|302", Some(5_000)),
    ("select count(*), count(b.id), sum(b.id) from a left join b on a.k < b.k where b.id is null or a.id in (b.v, b.id)", "295|175|26570", Some(6_000)),
    ("select count(*), count(b.id) from a left join b on a.id < b.id where b.v is null", "304|303", None),
    // An outer join with an empty side, and columns that are always NULL.
    ("select count(*), count(x.id), count(t.id) from a left join (select * from b where false) x on x.k = a.k left join b t on t.id = x.v", "300|0|0", Some(700)),
    ("select count(*), count(x) from a left join lateral (select * from b where b.v > a.v order by id limit 2) x on a.k <> null", "300|0", Some(400)),
    ("select count(*), count(x), count(x.*) from s left join b x on false", "4|0|0", Some(10)),
    ("select count(*), count(x.n) from (select k, count(*) n from b where v <> v group by k) x right join s on true where x.n is null", "4|0", Some(20)),
    ("select count(*) from a full join (select id, v + null n from b) x on x.id = a.id where x.n is distinct from x.n * 2", "0", Some(2)),
    ("select count(*), count(x.c), count(x.n) from a left join (select id, 1 c, null::int n from b where id < 9) x on x.id = a.id where x.n is null", "300|8|0", None),
    // Values that a LATERAL subquery passes through its DISTINCT or LIMIT.
    ("select count(*), sum(x.w) from a, lateral (select distinct a.v w, b.k from b) x where x.w = a.id", "4|200", None),
    ("select count(*), count(x.w), count(x.k) from a left join lateral (select distinct coalesce(a.v, 0) w, b.k from b where b.id < 3) x on x.k = a.k", "300|120|120", Some(2_000)),
    ("select count(*), count(x.w) from a left join lateral (select distinct a.v + 1 w from b where b.id > a.id + 290) x on true", "300|8", None),
    ("select count(*), sum(x.id) from a join lateral (select coalesce(a.v, 1) n, b.id from b where b.v > a.k order by 1, b.v, b.id limit 2) x on x.n = a.id", "2|282", None),
    ("select count(*) from s, lateral (select s.v, b.k from b order by 1, 2 fetch first 1 row with ties) x", "300", None),
    ("select count(*) from s, lateral (select distinct y.k from (select s.id w, b.k from b limit 5) y where y.w > y.k) x", "10", None),
    ("select count(*), sum(x.w) from a, b, lateral (select a.v w, g.n from (select k, count(*) n from s, a group by k) g where g.k = b.id) x where x.w = b.id", "12|30", None),
    // A value that equals a constant, or a value of several tables.
    ("select count(*) from (select count(*)::int n, id from a group by id) g where g.id = g.n and g.n = 1", "1", None),
    ("select count(*) from a where v = id and id = 50 and k = k + 0", "1", None),
    ("select count(*) from a, b, s where a.id = a.id + b.k and a.id + b.k = s.id and s.v = 0", "75", Some(2_000)),
    // EXISTS on a grouped view is a join.
    ("select count(*) from a where exists (select from (select v, count(*)::int n from b group by v) g where a.id between g.n and g.v)", "97", Some(2_000)),
    ("select count(*) from a full join b on a.v = b.id where not exists (select from (select k, count(*) n from b group by k) g where g.k = a.k)", "262", None),
    ("select count(*) from s where exists (select k from b group by k having max(v) > s.id * 30)", "3", None),
    ("select sum((select count(*) from (select v, count(*)::int n from b group by v) g where g.v > a.id + 95 and g.n > 2)) from a", "6", Some(40_000)),
    // A semi-join or an anti-join filters one table, before a cross join.
    ("select a.id from a, b where not exists (select from a x left join (select id, v + 1 w from b) y on x.id = y.w where x.id <> a.id + 1) order by 1 limit 2", "", Some(3_000)),
    ("select a.id, b.id from a, b where b.v + 1 in (select id * 200 from s) order by 1, 2 limit 2", "", Some(2_000)),
    ("select count(*) from (select id, case when k in (select v from s) then v else id end w from a) x, b where x.w + 0 in (select id * 99 from s)", "1500", Some(4_000)),
    // Conditions on floats, constant aggregates and late sort keys.
    ("select count(*) from a left join b on a.k = b.k where b.v::float8 + 1.5 - a.id::numeric > 97", "6", None),
    ("select count(*) from a left join b on b.id = a.id and b.k > 0 where 6.0::float8 / b.k > 2", "150", None),
    ("select max(id), min(coalesce('y', t)), max(null::int) from a where v > 90", "299|y|", None),
    ("select id, exists (select from b where b.v > a.id + 97) from a order by 1, 2 limit 2", "1|t ; 2|f", Some(1_000)),
    ("select k, (select count(*) from b where b.v > a.id), id from a order by 1 desc, 2 desc, 3 limit 2 offset 1", "4|267|9 ; 4|252|14", None),
    // Rows that are alike in the further conditions of a hash join.
    ("select count(*), sum(b.id) from a join (select * from b order by v) b on a.k = b.k and b.v + a.id > 350", "729|108756", None),
    ("select count(*) from s where exists (select from a where not exists (select from b where b.k = a.k and b.v > a.v + s.id * 20) and a.v < 100 - s.id * 20)", "4", None),
    ("select exists (select from a join b on a.k = b.k where b.v > a.v + 98), exists (select from a join b on a.k = b.k where b.v > a.v + 99)", "f|f", None),
    // No rewrite computes a value that overflows for a row which the query does not ask for.
    ("select count(*) from a, lateral (select a.id * 100000000 w from s where s.id = a.id limit 1) x where w > 0", "4", None),
    ("select count(*) from s where exists (select from a group by id having id = s.id and max(id * 100000000) > 0)", "4", None),
    ("select sum((select count(*) from (select id, max(id * 100000000) m from a group by id) g where g.id <= s.id and m > 0)) from s", "10", None),
    ("select count(*) from a where case when exists (select from s where s.id >= a.id) then id * 100000000 > 0 else false end", "4", None),
    ("select count(*) from s where id::float8 in (select (1e-200::float8 + (a.id < 9)::int) * (1e-200::float8 + (a.id < 9)::int) from a where a.id < s.id)", "0", None),
    ("select (select sum(m) from (select id, max(id * 600000000) m from s group by id) g where g.id <> o.id) from s o where o.id = 4", "3600000000", None),
    ("select (select count(*) from s group by id having id <> o.id and max(id * 600000000) > 1500000000) from s o where o.id = 4", "1", None),
    // A join condition that reads no left column is tested once for each right row.
    ("select count(*), count(t.id) from a left join (select id, v + 1 w from b) x on x.w = a.id left join s t on t.id = x.w where x.id is null", "201|0", None),
    // An IN subquery rejects the NULLs of an outer join.
    ("select count(*) from a cross join b right join s on s.v > 0 where abs(a.v) in (select abs(id) + 200 from s)", "0", None),
    ("select count(*) from a right join s on s.id = a.v + 200 where coalesce(abs(a.v), 1) in (select id from s)", "4", None),
    ("select count(*) from a right join s on s.id = a.v + 200 where abs(a.v) <> all (select id from s where id > 9)", "4", None),
    ("select count(*) from s left join a on a.id = s.id where a.id * 10000000 <> any (select v from b)", "4", None),
    // GREATEST and LEAST of constants.
    ("select coalesce(least(-2.25, 0), a.v + b.v) from a, b order by 1 limit 2", "-2.25 ; -2.25", Some(1_000)),
    ("select greatest(1.0, null, 1.00), least(2.50, 2.5), greatest('a '::char(2), 'a'::char(1)) || '.', least(null::date, null), greatest('NaN'::float8, 1)::text", "1.0|2.50|a.||NaN", None),
    // Double negations.
    ("select count(*) from a left join b on a.k = b.k where not (b.k is not null)", "60", Some(1_000)),
    ("select count(*) filter (where not (r is not null)), count(*) from (select row(v, k) r from a) x where not (r is not null)", "3|3", None),
    ("select count(*) from b where not (t not like 't1%') or not (t !~* '^T2$') or not (t::name not ilike 'T5')", "130", None),
    ("select count(*) from b where not (t::char(4) not like 't1') or not (t::bytea not like 't2')", "10", None),
];

async fn checked_server(options: Options) -> (Server, Client) {
    let server = Server::start(options);
    let client = connect(&server).await;
    for statement in SETUP {
        rows(&client, statement).await;
    }
    for (query, result, _) in QUERIES {
        check_cases(&client, &[(*query, *result)]).await;
    }
    (server, client)
}

/// The rows that the plan node of an `EXPLAIN ANALYZE` line has returned in all of its runs.
fn returned_rows(line: &str) -> Option<u64> {
    let (rows, loops) =
        line.split_once("actual rows=")?.1.strip_suffix(')')?.split_once(" loops=")?;
    Some(rows.parse::<u64>().ok()? * loops.parse::<u64>().ok()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn joins_avoid_large_intermediate_results() {
    let (_server, client) = checked_server(Options::default()).await;
    for (query, _, most) in QUERIES {
        let Some(most) = most else { continue };
        let plan = rows(&client, &format!("explain (analyze, timing off) {query}")).await;
        let returned: u64 = plan.iter().filter_map(|line| returned_rows(line)).sum();
        assert!((1..=*most).contains(&returned), "{query}\n{}", plan.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shortened_joins_give_the_same_rows_when_they_spill() {
    let mut options = Options::default();
    options.environment.push(("QUORATE_TINY_THRESHOLDS".into(), "1".into()));
    checked_server(options).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn early_work_of_joins_reveals_no_hidden_row_and_hides_no_error() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create role reader; create table blocked as select 77 id; create table log (x int primary key);
        create table t as select g id, case g when 77 then 'not a query' else 'w' end q from generate_series(1, 300) g;
        create table big as select g id, g % 100 k, g % 13 v from generate_series(1, 6000) g;
        create table two as select generate_series(0, 1) x;
        create function logged(int) returns int language plpgsql as 'begin insert into log values ($1); return $1; end';
        grant select on t, blocked to reader; alter table t enable row level security;
        create policy p on t using (not exists (select from blocked where blocked.id = t.id)); analyze";
    client.batch_execute(setup).await.expect("the setup");
    #[rustfmt::skip]
    check_cases(&client, &[
        ("select count(*) from t left join t u on t.id + u.id < 40 and numnode(t.q::tsquery) < u.id", "966"),
        ("with d as (insert into log select 1 from two returning x) select count(*) from d where x in (select k from big where v + 0 = 99)", "ERROR 23505"),
        ("with d as materialized (select 1 / x x from two) select count(*) from d where x in (select k from big where v + 0 = 99) union all select sum(x) from d", "ERROR 22012"),
        ("select count(*) from (select 1 / logged(x) k from two offset 0) s where k in (select k from big where v + 0 = 99)", "ERROR 22012"),
        ("select count(*) from log", "0"),
        ("select sum(n) from big, (select (select count(*) from (select 1 / x k from two offset 0) d where k = o.x) n from two o offset 0) r", "ERROR 22012"),
        ("select count(*) from t where exists (with recursive r (n) as (select 1 union all select n from r) select from r where t.id < 0 group by n)", "0"),
        ("select count(*) from t where not exists (select from two where t.id < 0 group by x having sum(x + 2147483647) > 5)", "300"),
    ]).await;
    rows(&client, "create index partial on big (id) where k is not distinct from 1").await;
    let plan =
        rows(&client, "explain select * from big where id = 1 and k is not distinct from 1").await;
    assert!(plan.concat().contains("partial"), "{plan:?}");
    rows(&client, "set role reader").await;
    let probe = "select count(*) from t join (values (1), (2)) k (x) on k.x = numnode(to_tsquery('simple', q))";
    check_cases(&client, &[(probe, "299")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_conditions_and_constants_add_no_error_and_skip_no_effect() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table k as select generate_series(1, 2) x; create table empty (a int); create table log (i int);
        create table a as select * from (values (1, '1', 1), (2, 'bad', 2000000000)) a (id, s, v);
        create table b as select * from (values (1, true), (2, false)) b (id, ok);
        create table many as select generate_series(1, 3000) i; analyze many, a;
        create function logged(i int) returns int language sql as 'insert into log values (i) returning i'";
    client.batch_execute(setup).await.expect("the setup");
    #[rustfmt::skip]
    check_cases(&client, &[
        ("select count(distinct r) from (select distinct x, 1 z from k) l, lateral (select random() + z r) q", "2"),
        ("select sum(r) from (select 1 z from generate_series(1, 3) limit 3) l, lateral logged(z) r", "3"),
        ("select count(*) from log", "3"),
        ("select count(*) from (select a, 0 z from empty limit 1000) l join lateral (select x / z q from k limit 5) r on r.q = l.a", "0"),
        ("select count(*) from a where v * v > all (select 1 from k where x < 0)", "2"),
        ("select count(*) from a where v * v > all (select x from k where x > id)", "1"),
        ("select count(*) from a where (v * v)::text like all (select x::text from k where x < 0)", "2"),
        ("select count(*) from a where v * v > all (select x from k)", "ERROR 22003"),
        ("select count(*) from a join k on id = x where v < x + (select max(i) from many) and v * 2 > x", "1"),
        ("select sum((select count(*) from (select i from many where i < 9 group by i having i <> x and 6 / (i - x) > 1) g)) from k", "6"),
        ("select count(*) from (select row(null, null, null, null)::pg_am c offset 0) r where c is null and c::text <> ''", "1"),
        ("select count(*) from a join b using (id) where (ok and s::int > 0) is true", "1"),
        ("select count(*) from a join b using (id) where ok and b.id in (select x from k where v * 2 > 0 limit 9)", "1"),
        ("select sum((select count(*) from (values (1), (2000000000)) v (i) where i < k.x and i * 2 > 0)) from k", "1"),
        ("select count(*) from a where v * 2 > 0 and (select count(*) from many where i + 0 = -1) > 0", "0"),
        ("select sum((select i from many where i % 50 = 0 and 10 / (i - 3000) <= 0 union all select x limit 1)) from k", "100"),
        ("select sum((select t.i from many t, many u, many w where t.i + u.i + w.i = 3 union all select x limit 1)) from k", "2"),
    ]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_table_is_searched_by_index_for_a_few_percent_of_its_rows() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table t as select g id, g * 7919 % 10000 k, 'T' || g c from generate_series(1, 10000) g;
        create index on t (k); create index on t (lower(c)); analyze t";
    client.batch_execute(setup).await.expect("the setup");
    for (condition, scan) in
        [("k < 400", "Index Scan"), ("k < 5000", "Seq Scan"), ("lower(c) like 't'", "Index Scan")]
    {
        let plan = rows(&client, &format!("explain select * from t where {condition}")).await;
        assert!(plan[0].starts_with(scan), "{plan:?}");
    }
    // Each run of a subquery reads its range by index if it is narrow, and otherwise the table.
    let fetched = |bound: &str| {
        format!(
            "select sum((select max(length(c)) from t where k < o.id {bound})) from t o where o.id <= 20"
        )
    };
    for (bound, range) in [("", 10_000..11_000), ("* 100 + 8000", 210_000..240_000)] {
        assert_eq!(rows(&client, &fetched(bound)).await, ["120"]);
        let plan = rows(&client, &format!("explain analyze {}", fetched(bound))).await.join("\n");
        assert!(plan.contains("Bitmap Index Scan"), "{plan}");
        let read = plan.split_once("Total Rows Read: ").and_then(|(_, rest)| rest.lines().next());
        assert!(
            read.and_then(|read| read.parse().ok()).is_some_and(|read| range.contains(&read)),
            "{plan}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn index_join_runs_below_a_hash_table_that_fills_the_memory() {
    let server = Server::start(Options::default().with(&["--query-memory", "4MiB"]));
    let client = connect(&server).await;
    let setup = "create table t as select g id, g % 200 k, repeat('x', 200) pad from generate_series(1, 20000) g;
        create index on t (k); create table keys as select g % 10 k from generate_series(1, 1500) g; analyze";
    client.batch_execute(setup).await.expect("the setup");
    let query = "select count(*), max(length(s.pad)) from t
        join (select t.id, pad from keys join t using (k) where keys.k * 0 = 0 and t.id % 7 + keys.k * 0 = 0 offset 0) s on s.id = t.id";
    let plan = rows(&client, &format!("explain {query}")).await.join("\n");
    assert!(
        plan.split_once("->  Hash  ").is_some_and(|(_, built)| built.contains("Nested Loop")),
        "{plan}"
    );
    check_cases(&client, &[(query, "21300|200")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn left_join_calls_a_volatile_condition_for_pairs_that_a_filter_drops() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    rows(
        &client,
        "create table t as select g id from generate_series(1, 100) g; create sequence calls",
    )
    .await;
    let query = "select count(*) from t x left join t y on nextval('calls') > x.id - y.id - 100 where y.id is null or x.id = y.id";
    check_cases(&client, &[(query, "100"), ("select last_value from calls", "10000")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn condition_that_is_tested_early_fails_only_if_its_rows_are_needed() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table big as select g id, g % 100 k from generate_series(1, 40000) g;
        create table small as select g id, 2147483647 m from generate_series(1, 20) g;
        create view gated with (security_barrier) as select * from big where id <= 8000 and (select max(m + id) from small) > 0;
        analyze";
    client.batch_execute(setup).await.expect("the setup");
    let query = |bound: i32| {
        format!(
            "select count(*) from gated left join big on big.id = gated.k where exists (select from big where k + 0 < {bound})"
        )
    };
    check_cases(&client, &[(query(0).leak(), "0"), (query(1).leak(), "ERROR 22003")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn chain_of_lateral_values_is_not_substituted_into_one_expression() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let step = |n: usize| {
        let x = format!("l{}.x", n - 1);
        format!(
            ", lateral (select case when {x} > 5 then 0 when {x} < 2 then 3 else {x} end x offset 0) l{n}"
        )
    };
    let steps: String = (1..=30).map(step).collect();
    let query =
        format!("select sum(l30.x) from generate_series(1, 7) l0 (x){steps} where l30.x > 0");
    check_cases(&client, &[(query.leak(), "23")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn semi_join_by_a_range_reads_a_table_once_if_no_row_passes_its_filter() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table t (id int primary key, k int, s text);
        insert into t select g, g % 7, 'v' || g from generate_series(1, 3000) g;
        create index on t (k) where not (s is not null); create index on t (k, id) where not (s not like 'v1%'); analyze";
    client.batch_execute(setup).await.expect("the setup");
    let query = "select count(*) from t x where exists (select from t y where y.id >= x.k and y.s like '%z%' and length(y.s) > 0)";
    check_cases(&client, &[(query, "0")]).await;
    let plan = rows(&client, &format!("explain analyze {query}")).await.join("\n");
    let read = plan.split_once("Total Rows Read: ").and_then(|(_, rest)| rest.lines().next());
    assert!(
        read.and_then(|read| read.parse::<u64>().ok()).is_some_and(|read| read <= 6_000),
        "{plan}"
    );
    for (condition, index) in [
        ("k = 1 and not (s is not null)", "t_k_idx"),
        ("k = 1 and not (s not like 'v1%')", "t_k_id_idx"),
    ] {
        let plan = rows(&client, &format!("explain select id from t where {condition}")).await;
        assert!(plan.join("\n").contains(index), "{plan:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn small_tables_of_a_nullable_side_are_joined_first() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table big as select g % 10 k from generate_series(1, 10000) g;
        create table small as select g / 4 k, g % 10 v from generate_series(0, 99) g; analyze";
    client.batch_execute(setup).await.expect("the setup");
    let query = "explain select * from big left join (small x left join small y on x.k = y.v) on x.k = big.k";
    let plan = rows(&client, query).await;
    assert!(plan[1].contains("big.k = x.k"), "{plan:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn join_with_a_key_is_not_quadratic_if_its_left_rows_are_underestimated() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table t (id int primary key, k int);
        insert into t select g, g % 1000 from generate_series(1, 10000) g; analyze;
        create table few as select generate_series(1, 3) k; analyze few";
    client.batch_execute(setup).await.expect("the setup");
    let plan =
        rows(&client, "explain select * from few join t on t.k = few.k and t.id > few.k").await;
    assert!(plan[0].starts_with("Hash Join"), "{plan:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn computed_column_has_no_more_values_than_its_source() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(&SETUP.join(";")).await.expect("the setup");
    let query = "explain select * from (select distinct id, k + 1 n from a) x join b on b.k = x.n";
    let plan = rows(&client, query).await;
    assert!(plan[0].contains("rows=18000 "), "{plan:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_for_first_rows_stay_cheap_if_matches_come_late() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table x as select g id, (g - 1) / 100 k from generate_series(1, 1000) g;
        create table y as select g id, g % 10 k, g % 10 + 100 v from generate_series(1, 1000) g;
        create table z as select g id, g % 10 + 109 v from generate_series(1, 1000) g; analyze";
    client.batch_execute(setup).await.expect("the setup");
    let joined = "select x.id from x join y on y.k = x.k join z on z.v = y.v order by 1 limit 2";
    let repeated = "select count((select y.id from y where y.v < x.k / 100 limit 1)) from x";
    check_cases(&client, &[(joined, "901 ; 901"), (repeated, "0")]).await;
    for query in [joined, repeated] {
        let plan = rows(&client, &format!("explain (analyze, costs off) {query}")).await;
        let count = |line: &String| {
            let (_, rest) = line.split_once("rows=").or(line.split_once("Total Rows Read: "))?;
            rest.split(' ').next()?.parse::<u64>().ok()
        };
        assert!(plan.iter().filter_map(count).max().is_some_and(|most| most < 20_000), "{plan:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grouped_view_does_only_the_work_that_its_reader_needs() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table t as select g k, g % 7 v from generate_series(1, 3000) g; create index on t (k);
        create table few as select generate_series(1, 9) k; analyze;
        create view grouped as select k, max(v) v from t group by k";
    client.batch_execute(setup).await.expect("the setup");
    let first =
        "select count(v) from (select v from grouped g full join few on few.k = g.k limit 3) x";
    let none = "select count(*) from grouped g where v > 7 and k > (select count(*) from few where few.k <> g.k)";
    check_cases(&client, &[(first, "3"), (none, "0")]).await;
    for (query, shown) in [(first, "GroupAggregate"), (none, "never executed")] {
        let plan = rows(&client, &format!("explain analyze {query}")).await.join("\n");
        assert!(plan.contains(shown), "{plan}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_join_without_matches_does_not_test_each_pair() {
    let server = Server::start(Options::default().with(&["--query-memory", "1MiB"]));
    let client = connect(&server).await;
    let query = "select count(*), count(a), count(b) from generate_series(1, 40000) a full join generate_series(1, 50000) b on false";
    let plan = rows(&client, &format!("explain {query}")).await.join("\n");
    assert!(plan.contains("Hash Full Join"), "{plan}");
    check_cases(&client, &[(query, "90000|40000|50000")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hash_join_tries_its_cheapest_input_first() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(&SETUP.join(";")).await.expect("the setup");
    let query = "explain analyze select * from (select count(*) n from a group by t) g
        join (select b.v from b join (select max(id) m from s having max(id) > 9) e on b.id = e.m) r on r.v = g.n";
    let plan = rows(&client, query).await.join("\n");
    assert!(plan.contains("Total Rows Read: 4\n"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn aggregate_that_only_having_reads_is_not_joined() {
    let server = Server::start(Options::default().with(&["--query-memory", "4MiB"]));
    let client = connect(&server).await;
    client.batch_execute(&SETUP.join(";")).await.expect("the setup");
    let query = "select count(*), sum(a.id) from s left join (a cross join
        (select from b having string_agg(repeat(t, 100), ',') <> '') g) on true";
    let spilled = "select sum(temp_bytes) from pg_stat_database";
    check_cases(&client, &[(query, "1200|180600"), (spilled, "0")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn computed_column_of_a_view_does_not_prevent_an_index_join() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table t (id int primary key, n int);
        insert into t select g, g from generate_series(1, 10000) g; analyze t";
    client.batch_execute(setup).await.expect("the setup");
    let query =
        "explain select * from t a left join (select id, n + 1 from t) b on b.id = a.n limit 1";
    let plan = rows(&client, query).await.join("\n");
    assert!(plan.contains("Index Cond: (id = a.n)"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn range_between_values_of_the_same_row_is_not_taken_as_narrow() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let setup = "create table r as select g a, g % 7 b, g::text c from generate_series(1, 5000) g;
        create index on r (a); analyze r";
    client.batch_execute(setup).await.expect("the setup");
    let query =
        "explain select * from r where a between length(c) and greatest(a, b) order by a limit 40";
    let plan = rows(&client, query).await.join("\n");
    assert!(plan.contains("Index Scan"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn hash_join_with_an_empty_left_side_raises_no_error_of_its_right_side() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(&SETUP.join(";")).await.expect("the setup");
    let setup = "create table w as select g id, g v from generate_series(1, 20000) g; analyze w;
        create function inverse(x int) returns int stable language plpgsql cost 1 as 'begin return 1 / x; end'";
    client.batch_execute(setup).await.expect("the setup");
    for failing in ["inverse(s.id - 1)", "(s.id + 'NaN'::numeric)::int"] {
        let query = format!(
            "select count(*) from a where t like '%zz' and v in (select w.v from w join s on w.id = s.id where {failing} > 0)"
        );
        assert_eq!(rows(&client, &query).await, ["0"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grouping_key_has_no_more_values_than_its_groups() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(&SETUP.join(";")).await.expect("the setup");
    let query = "explain select * from a join (select id, count(*) from b where id in (1, 2, 3) group by id) g on g.id = a.k";
    let plan = rows(&client, query).await;
    assert!(plan[0].contains(" rows=180 "), "{plan:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn join_below_a_limit_does_not_hash_a_costly_left_side() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(&SETUP.join(";")).await.expect("the setup");
    let setup = "create table w as select g id from generate_series(1, 6000) g; analyze w";
    client.batch_execute(setup).await.expect("the setup");
    let query = "explain analyze select a.id from a left join w on w.id = a.id
        where 0 not in (select case when x.id > 9 then a.id else x.id end from w x) limit 2";
    let plan = rows(&client, query).await;
    let returned: u64 = plan.iter().filter_map(|line| returned_rows(line)).sum();
    assert!(plan.iter().any(|line| line.contains("Hash Left Join")), "{plan:#?}");
    assert!(returned < 60_000, "{plan:#?}");
    let setup = "create table texts as select id, 'x'::text short, repeat('x', 2000) long,
        repeat('7', 4000)::numeric digits from w; analyze texts";
    client.batch_execute(setup).await.expect("the setup");
    for (right, join) in [
        ("select id, short from texts", "Hash Left Join"),
        ("select id, long from texts", "Hash Right Join"),
        ("select id, digits from texts", "Hash Right Join"),
        ("select id, repeat(short, 2000) from texts offset 0", "Hash Right Join"),
        ("select id from generate_series(1, 200000) id", "Hash Right Join"),
    ] {
        let query = format!(
            "explain select r.* from a left join ({right}) r on r.id = a.id
            where 0 not in (select case when x.id > 9 then a.id else x.id end from w x) limit 2"
        );
        let plan = rows(&client, &query).await;
        assert!(plan.iter().any(|line| line.contains(join)), "{right}: {plan:#?}");
    }
}
