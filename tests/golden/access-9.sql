-- Roles for access rules and client certificates, and a SECURITY DEFINER function whose body 0.6.0 stores as text.
create role intern login password 'golden';
create role ann login;
create role bob login;
create role caller;
create database access;
\connect access
create schema own authorization caller;
create table document (id int primary key, body text);
insert into document values (1, 'public'), (2, 'private');
create table visit (at timestamptz);
create function public_documents() returns setof text language sql security definer begin atomic
    with noted as (insert into visit values (now())) select body from document where id in (1, 3);
    end;
-- The function must not use this operator, whatever the search_path of its caller.
set role caller;
create function own.always(int, int) returns bool language sql as 'select true';
create operator own.= (leftarg = int, rightarg = int, function = own.always);
