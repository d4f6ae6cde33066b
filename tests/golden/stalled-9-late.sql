-- Two hours later, in 2040. The session with the temporary objects stays open.
\connect stalled
alter publication stalled add table published_later;
update published_later set n = 2 where id = 1;
update unpublished set n = 2 where id = 1;
insert into outcomes (id) values (pg_current_xact_id());
create temporary table scratch (id serial primary key, n int check (n > 0) unique);
create temporary view scratch_view as table scratch;
insert into scratch (n) values (1);
\until select 'scratch'::regclass::oid >= 1879048192
checkpoint;
