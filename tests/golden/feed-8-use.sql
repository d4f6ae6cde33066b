\connect eight
select data from pg_logical_slot_get_changes('eight', null, null) where data !~ '^(BEGIN|COMMIT)';
select pg_drop_replication_slot('eight');
