-- Slots whose unread changes have large values, rows that enter and leave a row filter, and a message.
create database feed_7;
\connect feed_7
create table letters (id int primary key, state text, body text);
alter table letters replica identity full;
create publication sent for table letters where (state = 'sent');
insert into letters values (1, 'draft', repeat('a', 9000)), (2, 'sent', repeat('b', 9000));
select pg_create_logical_replication_slot('filtered', 'pgoutput');
select pg_create_logical_replication_slot('whole', 'test_decoding');
insert into letters values (3, 'draft', 'short');
update letters set state = 'sent' where id = 1;
update letters set body = repeat('c', 10000) where id = 1;
update letters set state = 'lost' where id = 2;
delete from letters where id = 2;
select pg_logical_emit_message(true, 'golden', 'last');
