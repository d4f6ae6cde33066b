-- Rows and index entries on every shard, with keys of several shapes.
create table spread (id bigint primary key, name text unique, hits bigint not null default 0);
alter table spread alter hits set (merge = delta);
insert into spread select i * 5000, 'name ' || i * 37 || ' of 200' from generate_series(1, 200) i;
update spread set hits = hits + 2 where id <= 50000;
delete from spread where id = 15000;
