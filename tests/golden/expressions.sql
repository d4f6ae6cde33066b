-- Every kind of node that a bound view, default or function body can store.
create database expressions;
\connect expressions
create extension hstore;
create collation numbers (provider = icu, locale = 'und-u-kn');
create type color as enum ('red', 'blue');
create type cell as (x int, y text);
create type span as range (subtype = numeric);
create function weight(c color, scale int default 1) returns int language sql immutable return length(c::text) * scale;
create function cells() returns setof cell language sql as $$ values (1, 'a'), (2, 'b') $$;
create function letters(color) returns int language sql immutable return weight($1);
create cast (color as int) with function letters(color);
create operator <+> (leftarg = int, rightarg = int, function = int4pl);
create table t (id int primary key, n int, s text, c color, a int[], r cell, check (t is not null or id > 0));
insert into t values (1, 10, 'a10', 'red', '{1,2,3}', '(1,x)'), (2, 10, 'a9', 'blue', '{4}', '(2,y)'),
    (3, null, 'b', 'red', '{}', null);
create table u (id int primary key, m bigint default 5.4, unique (m));
insert into u values (1, 10), (4, 40);

create view constants as select null::int as nothing, 'blue'::color as label, 't'::regclass as object,
    '[2:3]={1,NULL}'::int[] as bounded, '(1,z)'::cell as record, '[1,5)'::span as range,
    '{[1,2),[4,5)}'::int4multirange as ranges, 'k=>v'::hstore -> 'k' as extension, span(1, 3, '[]') as constructed,
    date '2020-02-29' as day, current_date > '2020-01-01' as keyword, 'numbers'::regcollation as collation_name;
create view scalars as select id, id <+> 1 as operator, -id as prefix, c::int as by_function, id::text as through_text,
    id + 0.5 as implicit, id > 1 and not n is null or s = 'b' as logic, (n > 1) is not true as test,
    n is distinct from 10 as differs, nullif(id, 2) as unless, (id, s) < (2, 'b') as row_comparison,
    id in (1, 3) as in_list, id = any (a) as any_of, id < all (a) as all_of, array[id, n] as elements,
    row(id, s)::text as anonymous, row(id, s)::cell as composite, case id when 1 then 'one' else 'more' end as simple_case,
    case when n > 0 then 'set' end as searched_case, coalesce(n, 0) as construct, greatest(id, 2) as larger,
    weight(scale => 2, c => c) as named, concat_ws('-', variadic a) as spread, substring(s from 2 for 1) as sql_syntax,
    (r).y as field, a[1] as element, a[2:] as slice, s collate numbers < 'a10' as user_collation,
    s collate "C" < 'a10' as builtin_collation, tableoid::regclass as system_column, t as whole_row
    from t;
create view subqueries as select id, exists (select from u where u.id = t.id) as found,
    (select max(m) from u) as scalar, array(select m from u order by m desc) as collected,
    n in (select m from u) as member, (id, n) <> all (select id, m from u) as absent from t;
create view documents as select json_object('k' : id, 'j' : '[1]' format json absent on null with unique keys returning jsonb)
    as object, json_array(id, s) as list, s is json as is_json,
    (select json_arrayagg(m order by m) filter (where m > 0) from u) as aggregated from t;
create view aggregates as select n, c, grouping(n, c) as level, count(*) as all_rows, count(distinct n) as distinct_values,
    string_agg(s, ',' order by s using ~>~) filter (where id < 3) as ordered,
    percentile_disc(0.5) within group (order by id) as median
    from t group by distinct grouping sets (rollup (n, c), cube (c), ()) having count(*) > 0;
create view by_key as select id, s from t group by id;
create view windows as select id, rank() over w as by_name, sum(id) over (w rows between 1 preceding and unbounded following
    exclude current row) as framed, count(*) over (partition by n) as partitioned from t window w as (order by id desc nulls last);
create view clauses as (select distinct on (n) id from t order by n nulls first, 1 desc)
    union all (select id from only t order by n offset 0 fetch first 1 row with ties)
    union all (values (7), (8) order by -column1 limit 1)
    union all (select distinct n from t intersect select m::int from u except select 0);
create view locked as select t.id from t, u where t.id = u.id for update of t skip locked;
create view parenthesized as (select id from t order by id desc) limit 2;
create view recursion as with recursive fixed as materialized (select 3 as top), inlined as not materialized (select 1 as step),
    walk (i) as (select 1 union all select i % top + step from walk, fixed, inlined)
    search breadth first by i set visit cycle i set seen to 'y' default 'n' using trail
    select i, seen from walk;
create view joins as select id, merged.id as by_alias, n, m, l.twice, z.k from t full join u using (id) as merged
    left join lateral (select n * 2) l (twice) on true cross join (select 1 as k) z natural join (select 1 as k) y;
create view sources as select f.*, g.y, sampled.id from rows from (generate_series(1, 2),
    json_to_record('{"j": 5}') as (j int)) with ordinality f (i, j, place) join cells() g on g.x = f.i,
    t sampled tablesample bernoulli (100) repeatable (1) where sampled.id = 1;
create function modify(key int) returns bigint language sql begin atomic
    insert into u (id) overriding system value values (key) on conflict on constraint u_pkey do nothing;
    insert into u select key, 50 on conflict (id) where id > 0 do update set m = excluded.m + u.m where u.m < 9;
    update u set (id, m) = (select u.id, u.m + t.n) from t where t.id = 1 and u.id = key;
    delete from u using t where u.id = t.id;
    delete from u where id = 4 returning m;
    end;
