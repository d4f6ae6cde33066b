-- A cast function that is not strict is called for NULL.
create type level as enum ('none', 'some');
create function rank_of(level) returns int immutable language plpgsql as $$ begin return case when $1 is null then -1 when $1 = 'none' then 0 else 1 end; end $$;
create cast (level as int) with function rank_of(level) as assignment;
create table t (id int, l level);
insert into t values (1, 'some'), (2, null);
select null::level::int;
select id, l::int from t;
select array['some', null]::level[]::int[], null::level[]::int[];
create table ranks (n int);
insert into ranks select l from t;
select * from ranks;
-- Such a cast does not reject the rows that an outer join adds, and is not computed for them from inside a subquery.
select i from generate_series(1, 3) i left join t on id = i where l::int = -1;
select i, n from generate_series(1, 3) i left join (select id, l::int as n from t) s on id = i;
create index on t (id) where l is not null;
set enable_seqscan = off;
select id from t where id > 0 and l::int = -1;
reset enable_seqscan;
alter function rank_of(level) strict;
select id, l::int from t;
drop cast (level as int);
