-- A function that uses a cursor and SET needs its session, wherever a short statement calls it.
create function seven() returns int language plpgsql as $$
declare c refcursor; n int;
begin
    open c for select 7;
    fetch c into n;
    close c;
    set local work_mem = '8MB';
    return n;
end $$;
create function is_small(int) returns bool language plpgsql immutable as $$ begin return $1 < seven(); end $$;
create table t (id int primary key, a int);
insert into t values (1, 1), (2, 2), (3, 3);
update t set a = seven() where id = 1;
update t set a = (select seven()) + 1 where id = 2;
update t set a = a + 1 where id = 1 returning a, seven();
delete from t where id = 3 returning seven();
insert into t values (5, 5) returning seven();
insert into t values (5, 5) on conflict (id) do update set a = seven();
insert into t values (5, 5) on conflict (id) do update set a = 0 where is_small(excluded.a);
select * from t order by id;
select * from t where id = 1 limit seven();
select * from t where id = 1 offset seven() - 7;

create table checked (id int primary key, a int check (is_small(a)));
insert into checked values (1, 1);
insert into checked values (2, 8);
update checked set a = 9 where id = 1;
create table indexed (id int primary key, a int);
create unique index on indexed (is_small(a));
create index on indexed (a) where is_small(id);
insert into indexed values (1, 1);
insert into indexed values (2, 2);
delete from indexed where id = 1;
create table computed (id int primary key, small bool generated always as (is_small(id)) stored);
insert into computed (id) values (1), (8);
select * from computed order by id;

create function has_length(int, text) returns bool language plpgsql as $$ begin return $1 + length($2) = seven(); end $$;
create operator === (leftarg = int, rightarg = text, function = has_length);
select a === any (array['seven!!']) from t where id = 5;
create type pair as (a int, b int);
create function to_pair(int) returns pair language plpgsql as $$ begin return row($1, seven()); end $$;
create cast (int as pair) with function to_pair(int);
select (a::pair).b from t where id = 1;

-- Repeated, so that a short execution precedes the next.
create function add_seven(int, int) returns int language plpgsql as $$ begin return $1 + $2 + seven(); end $$;
create aggregate sevens(int) (sfunc = add_seven, stype = int, initcond = 0);
prepare total(int) as select sevens(a) from t where id > $1;
execute total(100);
execute total(100);
execute total(0);
prepare joined(int) as select x.id from t x join t y on x.id = y.id where x.id > $1 order by x.a + seven();
execute joined(100);
execute joined(100);
execute joined(0);
