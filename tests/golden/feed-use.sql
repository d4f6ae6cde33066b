select slot_name, plugin, active from pg_replication_slots order by 1;
select data from pg_logical_slot_get_changes('audit', null, null, 'include-xids', '0', 'skip-empty-xacts', '1');
update notes set note = 'changed' where note = 'copied';
select data from pg_logical_slot_get_changes('audit', null, null, 'include-xids', '0', 'skip-empty-xacts', '1');
