-- Tables and indexes whose ids have belonged to others. With --tiny-thresholds, each counter wraps around after about 100 ids.
create table seen (name text, id oid, primary key (name, id));
create table rebuilt (id int primary key, n int unique);
insert into rebuilt select i, i from generate_series(1, 3) i;
do $$ begin for i in 1..100 loop update rebuilt set n = n + 10; reindex index rebuilt_n_key; commit; end loop; end $$;
-- Replaces a table, and returns whether an earlier one had the same storage id.
create function is_reused(name text, options text) returns bool language plpgsql as $$ begin
    execute format('drop table if exists %I', name);
    execute format('create table %I (id serial primary key, note text) with (%s)', name, options);
    insert into seen select name, relfilenode from pg_class where oid = name::regclass on conflict do nothing;
    execute format('insert into %I (note) values (%L)', name, case when found then 'dropped' else name end);
    return not found; end $$;
\until select is_reused('homed', 'home_region = east')
\until select is_reused('everywhere', 'placement = every_node')
\until select is_reused('plain', 'placement = whole_key')
do $$ begin for i in 1..100 loop update rebuilt set n = n + 10; reindex index rebuilt_n_key; commit; end loop; end $$;
