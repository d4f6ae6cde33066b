-- The privileges on objects other than tables.
create role object_auditor;
create function refund(int) returns int language sql return 1;
create function hidden(int) returns int language sql return 1;
revoke execute on function hidden from public;
grant execute on function hidden to object_auditor with grant option;
create sequence ticket;
grant usage, select on ticket to object_auditor;
create domain amount as int;
create type pair as (a int, b int);
create table receipt (a int);
revoke usage on type pair from public;
--! let routines = routine_privileges // role_routine_grants
--! let usages = usage_privileges // role_usage_grants
--! let types = udt_privileges // role_udt_grants
select routine_name, nullif(grantee::text, grantor::text) as grantee, privilege_type::text, is_grantable::text from information_schema.@routines@ where routine_schema = current_schema;
select object_name, object_type::text, nullif(grantee::text, grantor::text) as grantee, privilege_type::text, is_grantable::text from information_schema.@usages@ where object_schema = current_schema;
select udt_name, nullif(grantee::text, grantor::text) as grantee, privilege_type::text, is_grantable::text from information_schema.@types@ where udt_schema = current_schema;
select domain_name, udt_name from information_schema.domain_udt_usage where domain_schema = current_schema;
select character_set_name from information_schema.collation_character_set_applicability where collation_name = 'C';
set role object_auditor;
select routine_name, grantee from information_schema.@routines@ where routine_name in ('refund', 'hidden', 'pi');
reset role;
drop owned by object_auditor;
drop role object_auditor;
