\connect feed_7
select chr(get_byte(data, 0)), length(data) from pg_logical_slot_get_binary_changes('filtered', null, null,
    'proto_version', '1', 'publication_names', 'sent', 'messages', 'true') where chr(get_byte(data, 0)) in ('I', 'U', 'D', 'M');
select length(data), regexp_replace(data, '([abc])[abc]{9,}', '\1...', 'g') from pg_logical_slot_get_changes('whole', null, null)
    where data !~ '^(BEGIN|COMMIT)';
select pg_drop_replication_slot('filtered'), pg_drop_replication_slot('whole');
