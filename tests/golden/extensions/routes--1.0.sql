create table routes (id serial primary key, name citext, length @extschema:units@.distance, is_builtin boolean default false);
insert into routes (name, length, is_builtin) values ('Marathon', (42.195, 'km'), true);
select pg_extension_config_dump('routes', 'where not is_builtin');
select pg_extension_config_dump('routes_id_seq', '');
grant select on routes to public;
grant update (name) on routes to eight_guide with grant option;
create function retired() returns int language sql return 1;
