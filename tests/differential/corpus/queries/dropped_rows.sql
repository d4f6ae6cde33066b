-- An expression does not fail for rows that a join, a filter or EXCEPT drops.
create table field (id int primary key, kind text);
create table answer (field int, kind text, value text);
insert into field values (1, 'number'), (2, 'word'), (3, 'number');
insert into answer values (1, 'number', '5'), (1, 'number', '7'), (2, 'word', 'red'), (2, null, 'blue');
create view numbers as select field, value::int n, 'x' tag, coalesce(kind, '?') kind from answer;
create view doubled as select field, n * 2 twice, n from numbers;
select n, tag from numbers join field f on f.id = field where f.kind = 'number' order by 1;
select id, n, tag, a.kind from field f left join numbers a on id = field where f.kind = 'number' order by 1, 2;
select id, twice, n from doubled right join field f on id = field where f.kind = 'number' order by 1, 2;
select twice from doubled where field in (select id from field where kind = 'number') order by 1;
select twice from doubled where not exists (select from field where id = field and kind = 'word') order by 1;
select n from numbers left join field f on f.id = field and f.kind = 'word' where f.id is null order by 1;
select n from numbers join field f on f.id = field and n > f.id * 6 where f.kind = 'number';
with a as (select field, value::int n from answer) select sum(n) from a, field where id = field and kind = 'number';
select v from (select id, (select value from answer where field = id) v from field) s join (values (3)) w(id) using (id);
select n from numbers join field f on f.id = field order by 1;
-- A join key is computed after the subquery that protects it.
create table ticket (id int primary key, reference text, state int);
create table open_state (id int primary key);
create table invoice (id int primary key);
insert into ticket select i, case when i % 2 = 0 then i::text else 'x' end, i from generate_series(1, 10) i;
insert into open_state select i * 2 from generate_series(1, 500) i;
insert into invoice select generate_series(1, 300);
analyze ticket, open_state, invoice;
select count(*) from (select reference::int n from ticket where state in (select id from open_state)) t join invoice on id = n;
-- Columns that are computed later keep their values.
select id, one, next from field left join (select field, 1 one, coalesce(field / 1, 0) + 1 next from answer where field = 1) a on id = field order by 1;
select a.half, b.half from (select id / 2 half from field) a full join (select id / 2 + 1 half from field) b on a.half = b.half order by 1, 2;
select half, g from (select id / 2 half from field) a, generate_series(1, half) g order by 1, 2;
-- Conditions.
select value from answer where value::int > 5 and kind = 'number';
select value from (values ('number', '7'), (null, 'blue')) a(kind, value) where value::int > 5 and kind = 'number';
select id, array(select value from answer where value::int > 5 and field = id) from field where kind = 'number' order by 1;
select value from answer where field = 3 and value::int > 5 or field = 1 and value::int > 5;
select value from answer where value ~ '^[0-9]+$' and value::int = 5 or value ~ '^[0-9]+$' and value::int = 7 order by 1;
select n::text from (select 1.0 n except select 1.00) s where n::text = '1.0';
select n from (select generate_series(0, 2) n except select 0) s where 2 / n = 1;
select n from (select generate_series(0, 3) n except select 2) s where n > 1;
select value from answer where field = (select 1) and value::int > 5;
select n from (select value::int n from answer where kind = (select 'number')) s where n > 5;
-- Columns that nothing reads, and rows beyond a limit.
select exists (select value::int from answer where field = 2), not exists (select value::int from answer);
select id, exists (select value::int from answer where field = id) from field order by id;
select count(*) from (select value::int from answer union all select 1) s;
select field from (select value::int, field from answer union all select 1, 9) s order by 1;
select n from (select count(*) n, sum(value::int) from answer) s;
select count(*) from (select sum(value::int) from answer) s;
select field, n from (select field, count(*) over () n, sum(value::int) over (), max(value::int) over (order by kind) from answer) s order by 1;
select 6 / (3 - g) from generate_series(1, 5) g limit 2;
select n + 1 from (select 6 / (4 - g) n from generate_series(1, 5) g) s limit 2 offset 1;
-- An unread aggregate still runs its volatile FILTER.
create sequence drawn;
select count(*) from (select sum(id) filter (where nextval('drawn') > 0) from field) s;
select nextval('drawn');
