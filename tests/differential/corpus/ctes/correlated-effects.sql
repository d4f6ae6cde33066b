-- A volatile WITH query that uses an outer query's columns is computed as far as it is read.
create table call (owner int, n int);
create table owner (id int primary key);
insert into owner values (1), (2), (3);
create function logged(owner int, n int) returns int language plpgsql as $$
begin insert into call values (owner, n); return n; end $$;
create function calls() returns text language sql as $$
  with gone as (delete from call returning *) select string_agg(owner || ':' || n, ' ' order by owner, n) from gone $$;
create function counted(query text) returns text language plpgsql as $$
declare result text;
begin execute 'select string_agg(q::text, '' '' order by q::text) from (' || query || ') q' into result; return concat(result, ' / ', calls()); end $$;

--! let w = with w as (select logged(id, n) n from generate_series(1, 5) n)
select counted('select id, (@w@ select n from w limit 1) from owner');
select counted('select id, (@w@ select n from (select * from w limit 2) s order by n desc limit 1) from owner');
select counted('select id, (@w@ select (select n from w limit 1) + (select n from w offset 2 limit 1)) from owner');
select counted('select id, (@w@ select exists (select from w where n = id)) from owner');
select counted('select id, (@w@ select case when id = 2 then (select sum(n) from w) end) from owner');
select counted('select id, (@w@, v as (select n * 10 m from w) select m from v offset 1 limit 1) from owner');
select counted('select id, (@w@, v as (select logged(-id, n) m from w) select (select m from v limit 1) + (select n from w offset 1 limit 1)) from owner');
select counted('select id, n from owner, lateral (@w@ (select n from w limit 2) union all (select n from w limit 3)) s');
select counted('select id, n from owner, lateral (@w@ select n from w union all select 0 limit 2) s');
select counted('select id, n from owner left join lateral (@w@ select a.n from w a join w b using (n) where n > id + 2) s on true');
select counted('select id from owner where exists (@w@ select from w, (values (1)) v where n > 1)');
select counted('select id, m from owner, lateral (select (@w@ select (select n from w offset g limit 1)) m from generate_series(1, 2) g) s');
select counted('select id, (with recursive r (n) as (select 1 union all (with w as (select logged(id, n + 1) n from r where n < 4) select n from w union select n from w))
  select sum(n) from r) from owner');
select counted('select id, (select (@w@ select (select n from w offset g limit 1)) from generate_series(1, 2) g order by 1 desc limit 1) from owner');
select counted('select id, (with recursive r (n) as (select logged(id, 1) union all select logged(id, n + 1) from r)
  select (select n from r offset 2 limit 1) + (select n from r offset 1 limit 1)) from owner');
select counted('select id, (with recursive a as (select logged(-id, n) n from b), b as (select logged(id, n) n from generate_series(1, 5) n)
  select (select n from a limit 1) + (select n from a offset 1 limit 1)) from owner');

-- Each outer row has rows of its own, also with the same outer values.
create sequence numbers;
--! text-only
select (with w as (select nextval('numbers') + same n from generate_series(1, 3)) select (select n from w limit 1) + (select n from w limit 1))
from (values (0), (0), (0)) o (same);
select id, (with w as (select 1 / (3 - n) + 0 * random() + id v from generate_series(1, 3) n) select (select v from w limit 1)) from owner order by 1;
select id, (with w as (select o.id from owner o where o.id > owner.id order by 1 for update) select (select min(id) from w) + (select count(*) from w))
from owner order by 1;
select id, (with w as (select n + id + 0 * random() v from generate_series(1, 3000) n) select (select sum(v) from w) + (select max(v) from w))
from owner order by 1;

-- Both terms of a recursive query name the fields of a record alike.
with recursive r (n, v) as (select 1, s from (select 1 a) s union all select n + 1, s from r, lateral (select n + 1 a) s where n < 3)
select n, to_json(v) from r order by 1;
with recursive r (n, v, j) as (select 1, s, null::json from (select 1 a) s union all select n + 1, v, to_json(v) from r where n < 3)
select n, to_json(v), j from r order by 1;
with recursive r (n, v) as (select 1, s from (select 1 a) s union all select n + 1, null from r where n < 2) select n, to_json(v) from r order by 1;
with recursive r (n, path) as (select 1, array[row(1, 'a'::text)] union all select n + 1, path || row(n, 'b'::text) from r where n < 3)
select n, to_json(path) from r order by 1;
with recursive r (n, path) as (select 1, array[s] from (select 1 a) s union all select n + 1, path || s from r, lateral (select n + 1 a) s where n < 3)
select n, to_json(path), to_json(path[n]), (select json_agg(step) from (select unnest(path[2:]) step) u) from r order by 1;
select to_json('{}'::record[] || s), to_json(s || array[s]), to_json(array_append(array[s], null)), array[s] || s = array[s, s] from (select 1 a) s;
-- Other names matter only to a conversion.
with recursive r (n, v) as (select 1, s from (select 1 a) s union all select n + 1, s from r, lateral (select n + 1 b) s where n < 3)
select n, v::text from r order by 1;
