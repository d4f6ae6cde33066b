-- The rows that a subscription copies, and a slot whose consumer has read one transaction.
insert into orders select i, 'item ' || i, i * 1.5 from generate_series(1, 100) i;
create publication shop for table orders, notes;
select pg_create_logical_replication_slot('audit', 'test_decoding');
insert into notes values ('copied');
select count(*) from pg_logical_slot_get_changes('audit', null, null);
