-- Transactions of several kinds, which each primary in turn commits.
insert into orders select max(id) + 1, 'new' from orders;
update orders set hits = hits + 1 where id = 1;
update orders set item = repeat(md5(item), 300) where id = (select max(id) from orders);
select pg_logical_emit_message(true, 'golden', 'message');
delete from orders where id = (select max(id) from orders); notify orders;
create table made as select 1 as id;
alter table made add note text default 'added';
update made set id = 2;
drop table made;
