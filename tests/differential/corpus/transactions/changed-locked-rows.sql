-- A locking clause skips the rows that its own transaction has changed since the query began.
create table item (id int primary key, v int);
create table keyless (id int, v int);
create temp table private (id int primary key, v int);
create table split (id int primary key, v int) partition by range (id);
create table split_low partition of split for values from (minvalue) to (12);
create table split_high partition of split for values from (12) to (maxvalue);
create table parent (id int, v int);
create table child () inherits (parent);
create table label (id int primary key, name text);
create view shown as select * from item where id > 0;
insert into item select i, 0 from generate_series(1, 24) i;
insert into keyless select * from item;
insert into private select * from item;
insert into split select * from item;
insert into parent select * from item where id % 2 = 0;
insert into child select * from item where id % 2 = 1;
insert into label select id, 'n' || id from item;
create function stable_id(id int) returns int language plpgsql stable as $$ begin return id; end $$;
create function drop_item(gone int) returns int language plpgsql as $$
begin delete from item where id = gone; return gone; end $$;

-- Each of these runs `change` for each row of `query`, returns the ids that it saw, and rolls back.
create function in_loop(query text, change text) returns text language plpgsql as $$
declare r record; seen text := '';
begin
  for r in execute query loop seen := seen || r.id || ' '; execute change using r.id; end loop;
  raise division_by_zero;
exception when division_by_zero then return seen;
end $$;
create function by_cursor(query text, change text) returns text language plpgsql as $$
declare c refcursor; r record; seen text := '';
begin
  open c for execute query;
  loop fetch c into r; exit when not found; seen := seen || r.id || ' '; execute change using r.id; end loop;
  raise division_by_zero;
exception when division_by_zero then return seen;
end $$;
create function as_owner(query text, change text) returns text language sql security definer
  as 'select by_cursor(query, change)';

--! let reader = in_loop // by_cursor
--! let strength = update // no key update // share // key share
--! let wait = /* wait */ // nowait // skip locked
select in_loop('select * from item order by id for @strength@ @wait@', 'update item set v = v where id in ($1 + 1, $1 + 12)');
select @reader@('select * from item order by id limit 12 offset 3 for update @wait@', 'delete from item where id in ($1 + 1, $1 + 12)');
--! let table = item // keyless // private // split // parent // shown
select @reader@('select * from @table@ order by id for update', 'delete from @table@ where id in ($1 + 2, $1 + 11)');
select @reader@('select * from @table@ order by id desc limit 12 for share', 'update @table@ set id = -id where id in ($1 - 2, $1 - 11)');
select @reader@('select * from item order by id for update', 'insert into item values ($1 + 11, 1) on conflict (id) do update set v = 1');
select @reader@('select * from item order by id for update',
  'with gone as (delete from item where id = $1 + 11 returning id) insert into item select id, 1 from gone');
--! let locked = item // label // item, label
select @reader@('select item.id from item join label using (id) order by 1 for update of @locked@', 'delete from label where id = $1 + 11');
select @reader@('select item.id from item left join label using (id) order by 1 for update of item', 'delete from item where id = $1 + 11');
select @reader@('select * from (select * from item order by id for update) s where v = 0', 'delete from item where id = $1 + 11');
select @reader@('select * from (select * from item order by id for update) s limit 12', 'delete from item where id = $1 + 11');
select @reader@('select * from (select * from item for update) s order by -id', 'delete from item where id = $1 - 11');
select @reader@('with s as (select * from item order by id for update) select * from s', 'delete from item where id = $1 + 11');
select @reader@('with s as (select * from item order by id for update) select *, clock_timestamp() from s', 'delete from item where id = $1 + 11');
select @reader@('select s.id from (select * from item order by id for update) s left join (values (1), (2)) o (n) on n = s.id', 'delete from item where id = $1 + 11');
select @reader@('select s.id from generate_series(1, 24) n, lateral (select * from item where id = n for update) s', 'delete from item where id = $1 + 11');
select @reader@('select id, generate_series(1, 2) from (select * from item order by id limit 12 for update) s', 'delete from item where id = $1 + 7');
select @reader@('select id, random() from item order by id limit 12 for update', 'delete from item where id = $1 + 11');
select @reader@('select * from item where id in (1, 2, 3) order by id for update', 'delete from item where id = $1 + 1');
select @reader@('select id, drop_item(id - 1) from item where id < 30 order by -v, id for update', 'select $1');
select as_owner('select stable_id(id) as id from item order by id for update', 'delete from item where id = $1 + 11');

insert into item select i, 0 from generate_series(25, 130) i;
select in_loop('select * from item order by id for update', 'delete from item where id = $1 + 3');

-- Rows that are only locked, and changes that were rolled back, do not count.
select @reader@('select * from item order by id limit 12 for update', 'select from item where id = $1 + 11 for update');
create function undone(gone int) returns void language plpgsql as $$
begin delete from item where id = gone; raise division_by_zero; exception when division_by_zero then end $$;
select @reader@('select * from item order by id limit 12 for update', 'select undone($1 + 11)');

begin;
update item set v = 1 where id = 2;
declare c cursor for select * from item order by id limit 8 for update;
declare one cursor for select * from item where id = 3 for update;
delete from item where id = 1;
fetch c;
update item set v = 2 where id = 3;
fetch one;
savepoint s;
delete from item where id = 4;
rollback to s;
savepoint t;
update item set v = 2 where id = 5;
release t;
fetch 2 from c;
update item set v = 3 where current of c;
delete from item where id in (7, 9);
move 1 from c;
fetch all from c;
rollback;

-- A procedure that may commit fetches one row at a time, and at COMMIT reads the rest.
create procedure thin_out(last int) language plpgsql as $$
declare r record; seen text := '';
begin
  for r in select * from keyless where id <= 20 order by id for update loop
    seen := seen || r.id || ' ';
    delete from keyless where id = r.id + 1;
    if r.id = last then commit; end if;
  end loop;
  raise notice '%', seen;
end $$;
call thin_out(9);

-- The statement's own functions, triggers and WITH queries change rows too.
begin;
select id, drop_item(id + 1) from (select * from item order by id limit 6 for update) s;
select count(drop_item(id + 1)) from (select * from item where id < 60 order by id for update) s;
select id, drop_item(case when id % 2 = 0 then id end) from item where id between 60 and 70 order by id for update;
select id, drop_item(id + 1) from item where id between 71 and 77 order by id limit 2 for update;
with gone as (delete from item where id between 80 and 83 returning id)
  select id from item where id >= 80 and (select count(*) from gone) > 0 order by id limit 3 for update skip locked;
with gone as (delete from item where id = 90) select id from item where id >= 90 order by id limit 2 for update;
create table taken (id int);
create function take() returns trigger language plpgsql as $$
begin perform drop_item(new.id + 1); return new; end $$;
create trigger take before insert on taken for each row execute function take();
insert into taken select id from item where id > 100 order by id for update returning id;
rollback;

-- A locking subquery is not run again over the rows that its statement has changed.
begin;
set local enable_hashjoin = off;
set local enable_mergejoin = off;
update item set v = 5 where id in (select id from item order by id limit 3 for update skip locked);
delete from keyless where id = any (array(select id from keyless order by id limit 3 for update));
with picked as (select id from item order by id limit 3 for update) update item set v = 6 from picked where item.id = picked.id;
rollback;

-- More rows than a batch, in a table that the transaction has created.
begin;
create table contact (id int primary key, email text);
insert into contact select i, 'user' || i % 100 from generate_series(1, 1200) i;
create index on contact (email);
savepoint filled;
do $$
declare kept record;
begin
  for kept in select * from contact order by id for update loop
    delete from contact where email = kept.email and id <> kept.id;
  end loop;
end $$;
select count(*), count(distinct email) from contact;
rollback to filled;
declare c cursor for select id from contact order by id for update;
declare shared cursor for with s as (select id from contact order by id for update) select * from s;
move 300 from c;
move 1100 from shared;
delete from contact where id between 302 and 1198;
fetch all from c;
fetch all from shared;
rollback;
drop table private;

-- A cursor calls a user's function for a row when that row is fetched.
create table task (id int primary key, v int);
create table done (id int);
insert into task select i, 0 from generate_series(1, 24) i;
create function finish(id int) returns int language plpgsql as $$ begin insert into done values (id); return id; end $$;
create function total() returns bigint language plpgsql as $$ begin return (select sum(v) from task); end $$;
create function two_rows(query text) returns text language plpgsql as $$
declare c refcursor; first record; second record; calls text;
begin
  open c for execute query;
  fetch c into first;
  update task set v = 5 where id = 1;
  delete from task where id = 2;
  fetch c into second;
  close c;
  update task set v = 0;
  insert into task values (2, 0);
  with gone as (delete from done returning id) select string_agg(id::text, ',' order by id) into calls from gone;
  return concat_ws(' ', first, second, calls);
end $$;
create function two_as_owner(query text) returns text language sql security definer as 'select two_rows(query)';
--! let fetcher = two_rows // two_as_owner
--! let ending = for update // limit 5 for update // limit 5 offset 1 for share // limit 5
--! text-only
select @fetcher@('select finish(id), total() from task order by id @ending@');
select as_owner('select stable_id(id) as id from item order by id limit 12 for update', 'delete from item where id = $1 + 7');
select as_owner('select stable_id(id) as id from (select * from item order by id limit 12 for update) s', 'delete from item where id = $1 + 7');
select @reader@('select s.id, clock_timestamp() from (select * from item order by id limit 24 for update) s left join (values (1), (2)) o (n) on n = s.id', 'delete from item where id = $1 + 11');
select @reader@('select s.id from (select * from item where id < 25 for update) s order by id + random() / 2', 'delete from item where id = $1 + 11');
begin;
declare c cursor for select finish(id), total() from task order by id for update;
fetch c;
update task set v = 1 where id = 1;
fetch c;
commit;
select * from done order by 1;
