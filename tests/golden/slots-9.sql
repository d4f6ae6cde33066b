-- Slots that a standby keeps. The consumer of `partly_read` has confirmed one transaction.
create table orders (id int primary key, item text, hits bigint not null default 0 with (merge = delta));
alter table orders replica identity full;
select pg_create_logical_replication_slot('unread', 'test_decoding');
select pg_create_logical_replication_slot('partly_read', 'test_decoding');
insert into orders values (1, 'confirmed');
select count(*) from pg_logical_slot_get_changes('partly_read', null, null);
