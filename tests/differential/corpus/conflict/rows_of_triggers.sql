-- An upsert does not update a row that its own triggers have written.
create table t (id int primary key, v int);
insert into t values (2, 0);
create function ahead() returns trigger language plpgsql as $$ begin if pg_trigger_depth() = 1 and new.id = 1 then insert into t values (1, 10); elsif pg_trigger_depth() = 1 and new.v = 5 then update t set v = 20 where id = new.id; end if; return new; end $$;
create trigger ahead before insert on t for each row execute function ahead();
insert into t values (1, 1) on conflict (id) do update set v = t.v + 1;
insert into t values (2, 5) on conflict (id) do update set v = t.v + 1;
insert into t values (2, 6) on conflict (id) do update set v = t.v + 1;
insert into t values (1, 1) on conflict (id) do nothing;
select * from t order by id;
