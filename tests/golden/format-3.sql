create type mood as enum ('low', 'high');
create table kinds (
  id bigint generated always as identity primary key, name text unique, amount numeric(12,2) check (amount > 0),
  made timestamptz, facts jsonb, tags text[], mood mood, visits bigint default 0 with (merge = delta));
create function shout() returns trigger language plpgsql as $$ begin new.name := upper(new.name); return new; end $$;
create trigger shout before insert on kinds for each row execute function shout();
create view high as select * from kinds where mood = 'high';
insert into kinds (name, amount, made, facts, tags, mood)
  values ('one', 1.5, '2020-02-29 12:00+00', '{"a": [1]}', '{x,y}', 'high'), ('two', 2, null, null, null, 'high');
-- Storage has made all that durable. What follows is in the journals only when the node is killed.
select pg_sleep(2);
update kinds set visits = visits + 3 where id = 1;
delete from kinds where name = 'TWO';
