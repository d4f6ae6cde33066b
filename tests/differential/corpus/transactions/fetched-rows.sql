-- A cursor or a loop computes its select list as rows are fetched, and so follows the settings.
create table num (n int primary key, g int);
insert into num select i, i % 7 from generate_series(1, 14) i;
analyze num;
create function step() returns text language plpgsql stable as $$ begin return current_setting('app.step'); end $$;
create function numbers() returns setof int language plpgsql as $$ begin return query select generate_series(1, 14); end $$;

-- Each of these counts its rows in a setting, and reports the values of that setting that it saw in the column `x`.
create function by_cursor(query text) returns text language plpgsql as $$
declare c refcursor; r record; rows int := 0; values_seen int := 0; last text;
begin
  perform set_config('app.step', '0', true);
  open c for execute query;
  loop
    fetch c into r; exit when not found;
    rows := rows + 1;
    if r.x is distinct from last then values_seen := values_seen + 1; last := r.x; end if;
    perform set_config('app.step', rows::text, true);
  end loop;
  return format('%s rows, %s values, last %s', rows, values_seen, last);
end $$;
create function in_loop(query text) returns text language plpgsql as $$
declare r record; rows int := 0; values_seen int := 0; last text;
begin
  perform set_config('app.step', '0', true);
  for r in execute query loop
    rows := rows + 1;
    if r.x is distinct from last then values_seen := values_seen + 1; last := r.x; end if;
    perform set_config('app.step', rows::text, true);
  end loop;
  return format('%s rows, %s values, last %s', rows, values_seen, last);
end $$;

--! let reader = by_cursor // in_loop
--! let x = current_setting('app.step') // step()
select @reader@($$select @x@ as x from num$$);
select @reader@($$select @x@ as x from num where n in (1, 2, 3)$$);
select @reader@($$select @x@ as x from num limit 12 offset 1$$);
select @reader@($$select @x@ as x from unnest(array[1, 2, 3])$$);
select @reader@($$select @x@ as x from generate_series(1, 70)$$);
select @reader@($$select @x@ as x from numbers() with ordinality$$);
select @reader@($$select @x@ as x from jsonb_each('{"a": 1, "b": 2, "c": 3}')$$);
select @reader@($$select @x@ as x from pg_type where oid < 30$$);
select @reader@($$select @x@ as x from (values (1), (2), (3)) v$$);
select @reader@($$select * from (values (@x@), (@x@), (@x@)) v (x)$$);
select @reader@($$select @x@ as x from num order by g, -n$$);
select @reader@($$select @x@ as x from num order by g, -n limit 12$$);
select @reader@($$select @x@ as x from (select * from num order by g, -n) s$$);
select @reader@($$select @x@ as x, count(*) from num group by g$$);
select @reader@($$select @x@ as x from num group by rollup (g)$$);
select @reader@($$select @x@ as x from (select distinct g from num) s$$);
select @reader@($$select @x@ as x, row_number() over (order by g) from num$$);
select @reader@($$select @x@ as x from num a join num b on a.g = b.n$$);
select @reader@($$select x from (select n, @x@ as x from num) a join num b on a.n = b.g$$);
select @reader@($$select @x@ as x from (select n from num except select g from num) s$$);
select @reader@($$select @x@ as x from num where n < 4 union all select @x@ from generate_series(1, 14)$$);
select @reader@($$with s as materialized (select * from num) select @x@ as x from s$$);
select @reader@($$with s as materialized (select @x@ as x from num) select * from s$$);
select @reader@($$with recursive s (n, x) as (select n, @x@ from num where n < 4 union all select n + 3, @x@ from s where n < 12) select * from s$$);
select @reader@($$select @x@ as x, generate_series(1, 14)$$);
select @reader@($$select @x@ as x, unnest(array[n, g]) from num where n < 8$$);
select @reader@($$select unnest(array[@x@, @x@]) as x from generate_series(1, 7)$$);
select @reader@($$select (select @x@ from num where n = i) as x from generate_series(1, 14) i$$);
select @reader@($$select (select @x@) as x from generate_series(1, 14)$$);

begin;
set local app.step = 'declared';
set local timezone = 'UTC';
declare one cursor for select current_setting('app.step');
declare many cursor for select current_setting('app.step'), (timestamptz '2020-01-01 00:00+00' + n * interval '1 day')::text
  from generate_series(1, 303) n;
declare shared cursor for
  with s as materialized (select current_setting('app.step') from generate_series(1, 1102)) select * from s;
move 300 from many;
move 1100 from shared;
set local app.step = 'fetched';
fetch one;
fetch all from shared;
fetch many;
set local timezone = 'Asia/Tokyo';
fetch all from many;
create sequence calls;
declare counted cursor for select nextval('calls'), generate_series(1, 5) from num;
fetch 2 from counted;
select currval('calls');
rollback;
