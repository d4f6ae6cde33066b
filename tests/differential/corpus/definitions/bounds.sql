-- Definitions at the bounds of names and numbers.
create type ttttttttttttttttttttttttttttttttttttttttttttttttttttttttttttttt as enum ('a');
select typname from pg_type where typname = '_tttttttttttttttttttttttttttttttttttttttttttttttttttttttttttttt';
select cardinality('{a}'::_tttttttttttttttttttttttttttttttttttttttttttttttttttttttttttttt);
create sequence counted;
select setval('counted', 40000);
alter sequence counted as smallint;
alter sequence counted maxvalue 39999;
alter sequence counted maxvalue 40000;
alter sequence counted as smallint no maxvalue restart;
create sequence small;
select nextval('small');
alter sequence small maxvalue 2;
alter sequence small minvalue 5 maxvalue 9 start 5;
select jsonb_path_query('[0.12345678901234567890, "0.12345678901234567890"]', '$[*].double()');
