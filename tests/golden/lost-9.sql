-- Commits that the standby does not receive before the failover.
insert into spread values (1, 'lost insert');
update spread set name = 'lost update' where id = 100000;
begin;
update spread set hits = hits + 1 where id = 105000;
delete from spread where id = 110000;
commit;
