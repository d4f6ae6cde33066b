select relname, relfilenode in (select id from seen) from pg_class where relname in ('plain', 'homed', 'everywhere') order by 1;
-- New tables continue at the stored counters, and must skip the ids that are in use.
do $$ begin for i in 1..30 loop execute format('create table %I (id serial primary key) with (%s); insert into %1$I default values', 'new_' || i,
    (array['home_region = east', 'placement = every_node', 'placement = whole_key'])[i % 3 + 1]); end loop; end $$;
select count(*), count(distinct oid), count(distinct relfilenode) from pg_class where relkind = 'r' and relnamespace = 'public'::regnamespace;
table plain union all table homed union all table everywhere order by 2;
insert into plain (note) values ('next') returning id > 1;
reindex index rebuilt_n_key;
set enable_seqscan = off;
select n from rebuilt where n > 0 order by n;
