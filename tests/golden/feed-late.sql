-- Changes that only the slots have kept. The old rows are past the retention of 20 s.
update orders set amount = 0 where id <= 2;
delete from orders where id = 3;
select pg_sleep(25);
begin;
insert into orders values (101, 'late', 7);
insert into notes values ('pending');
commit;
begin;
insert into notes values ('never committed');
