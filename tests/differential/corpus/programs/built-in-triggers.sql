-- tsvector_update_trigger, tsvector_update_trigger_column and suppress_redundant_updates_trigger.
create table page (title varchar(20), body text, language regconfig, fixed tsvector, chosen tsvector, score numeric);
create trigger a before insert or update on page for each row execute function tsvector_update_trigger(fixed, 'pg_catalog.english', title, body);
create trigger b before insert or update on page for each row execute function tsvector_update_trigger_column(chosen, language, body);
create trigger c before update on page for each row execute function pg_catalog.suppress_redundant_updates_trigger();
select pg_get_triggerdef(oid) from pg_trigger where tgrelid = 'page'::regclass order by tgname;
insert into page values ('Rivers of the', 'Flowing waters', 'simple', null, null, 1.0) returning fixed, chosen;
insert into page (body) values ('no language');
--! let change = score = 1.0 // score = 1.00 // fixed = 'kept' // title = null // title = null, body = null // body = null
update page set @change@ returning fixed, chosen;
create trigger d before insert on page for each row execute function tsvector_update_trigger(fixed, 'pg_catalog.simple', score);
insert into page (language) values ('simple');
create or replace trigger d before insert on page for each row execute function suppress_redundant_updates_trigger();
insert into page (language) values ('simple');
