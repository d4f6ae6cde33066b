\connect stalled
select slot_name, wal_status from pg_replication_slots;
select chr(get_byte(data, 0)), encode(substr(data, 6), 'escape')
    from pg_logical_slot_peek_binary_changes('stalled', null, null, 'proto_version', '1', 'publication_names', 'stalled')
    where chr(get_byte(data, 0)) in ('I', 'U', 'D');
select count(*) from pg_class where relname like 'scratch%';
create temporary table scratch (id serial primary key, n int);
insert into scratch (n) values (2);
select id, n, tableoid >= 1879048192 from scratch;
