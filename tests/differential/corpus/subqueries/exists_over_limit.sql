-- Under a LIMIT or DISTINCT in an EXISTS, a condition does not fail for a row that the correlation excludes.
create table setting (id int primary key, kind int, value text);
insert into setting select i, i % 10, case when i % 10 < 3 then i::text else 'none' end from generate_series(1, 200) i;
create table numeric_kind (kind int primary key);
insert into numeric_kind values (0), (1), (2);
analyze setting;
analyze numeric_kind;
select kind from numeric_kind k where exists (select from (select * from setting s where s.kind = k.kind and s.value::int > 195 limit 1) u) order by kind;
select kind from numeric_kind k where exists (select from (select distinct id from setting s where s.kind = k.kind and s.value::int > 195) u) order by kind;
select kind from numeric_kind k where not exists (select from (select * from setting s where s.kind = k.kind and s.value::int > 195 limit 1) u) order by kind;
select kind from numeric_kind k where exists (select from (select * from setting s where s.kind <= k.kind and s.value::int = k.kind limit 1) u) order by kind;
