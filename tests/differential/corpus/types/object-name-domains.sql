-- A domain over regclass prints names, also in arrays and composite values.
create domain relation as regclass;
create domain known_relation as relation not null;
create type link as (target relation);
create table t (list known_relation[], l link);
insert into t values ('{pg_class,pg_type}', '(pg_proc)');
select list::text, l::text, to_json(t)::text, array_to_string(list, ' ') from t;
select array['pg_class'::relation, null]::text, row('pg_class'::relation)::text;
