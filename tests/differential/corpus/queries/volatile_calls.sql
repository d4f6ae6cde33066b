-- Rewrites do not change how often a volatile function is called.
create table t (a int);
insert into t values (1), (2), (3);
create sequence drawn;
-- A subquery that calls one runs once per row, however often its column is read.
select x, x from (select (select nextval('drawn') + 0 * a) x from t) s order by 1;
select bool_and(x = y) from (select x, x y from (select (select nextval('drawn') + a) x from t) s union all select 1, 1) u;
select x, x from (select (select nextval('drawn')) x) s;
select nextval('drawn');
select count(*) from (select (select nextval('drawn') + a) x from t) s;
select nextval('drawn');
-- The cast of a constant is computed while planning only if its function is immutable.
create type ticket as (n bigint);
create function ticket_for(int) returns ticket language sql volatile as $$select row(nextval('drawn'))::ticket$$;
create cast (int as ticket) with function ticket_for(int);
select (1::ticket).n from t;
create type setting as (value text);
create function setting_for(int) returns setting language sql stable as $$select row((select max(a) from t)::text)::setting$$;
create cast (int as setting) with function setting_for(int);
prepare latest as select (1::setting).value;
execute latest;
insert into t values (4);
execute latest;
deallocate latest;
drop cast (int as ticket);
drop cast (int as setting);
