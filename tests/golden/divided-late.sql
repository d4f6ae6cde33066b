-- Commits after the slots have moved, and a transaction that never commits.
insert into readings select i * 5000, 4, 500, 'late' from generate_series(0, 299) i;
delete from readings where at = 2 and level < 10;
begin;
update readings set level = -1 where at = 3;
