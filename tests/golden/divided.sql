-- Rows, index entries and old versions in most slots, before two more nodes join.
create table readings (device int, at int, level int not null, note text, primary key (device, at));
create index on readings (level);
insert into readings select i / 4 * 5000, i % 4, i % 97, repeat('note ', 20) from generate_series(0, 1199) i;
update readings set level = level + 100 where at = 1;
delete from readings where device % 50000 = 0;
