-- Index searches, probes and pushed join keys do not show a function the rows that a security barrier hides.
create table secret (id int primary key, owner int, amount int);
insert into secret select i, i % 100, i from generate_series(1, 1000) i;
create index on secret (owner);
analyze secret;
create view shown with (security_barrier) as select * from secret where id % 2 = 0;
create function peek(int) returns int language plpgsql immutable cost 0.0001 as $$begin if $1 % 2 = 1 then raise 'saw %', $1; end if; return $1; end$$;
select min(peek(id)), max(id) from shown;
select count(*) from shown where peek(id) = (select 4);
select count(*) from shown where peek(id) = 4 or id = 6 or owner = 3;
select count(*) from shown where (id, peek(id)) > (990, 1);
select count(*) from (values (3), (4)) v (n) join shown s on s.id = v.n and peek(s.amount) = v.n;
select count(*) from (values (3), (4)) v (n) where exists (select from shown s where s.id = v.n and peek(s.amount) = v.n);
select count(*) from secret a join shown b on a.id = b.id where a.id = 3 and peek(b.id) > 0;
select id from shown order by peek(id) limit 1;
select peek(id) from shown group by 1 order by 1 limit 1;
