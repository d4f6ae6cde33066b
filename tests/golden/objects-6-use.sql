\connect six
select sort(tags), length(lo_get(body)), convert_from(lo_get(body, 9995, 5), 'UTF8') from orders;
select lomacl from pg_largeobject_metadata where oid = 70001;
update orders set tags = tags + 4 returning tags, changed > '2020-01-01';
select count(*) from normal_rand(3, 0, 1);
select relname, relreplident from pg_class where relname in ('orders', 'other') order by 1;
select pubname, puballtables, pubinsert, pubupdate, pubdelete, pubtruncate, pubviaroot, obj_description(oid, 'pg_publication')
    from pg_publication order by 1;
select pubname, schemaname, tablename, attnames from pg_publication_tables order by 1, 2, 3;
select subname, subenabled, subbinary, suborigin, subdisableonerr, subslotname, subpublications, subconninfo from pg_subscription;
alter subscription incoming set (slot_name = none);
drop subscription incoming;
select slot_name, plugin, database, temporary from pg_replication_slots;
select pg_drop_replication_slot('outgoing');
drop table orders;
select pubname, count(*) from pg_publication_tables group by 1 order by 1;
