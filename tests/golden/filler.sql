-- Fills a memtable, so that everything earlier is in an SSTable.
create table filler (v text);
do $$ begin for i in 1..70 loop insert into filler values (repeat('x', 1000000)); commit; end loop; end $$;
select pg_sleep(5);
