-- Roles belong to the server, not to what pg_dump writes. pg_dumpall makes them in the order of their names, and policies name them in
-- the order in which they were made.
create role dump_group;
create role dump_owner login;
create role dump_reader role dump_group;
comment on role dump_reader is 'reads';
create role "dump Member" login createdb connection limit 3 valid until '2030-01-01 00:00+00'
  password 'SCRAM-SHA-256$4096:MTIzNDU2Nzg5MDEyMzQ1Ng==$TVITwUy6YQ1lXm0cYH4CCU+Jc8GYHFPQTCnXfTFiXDc=:dHrTHPKiQ3u0zuqUBCoZb1CZMJOnW/ptMMCgoBcWNsg=';
grant dump_reader to "dump Member" with admin option;
alter role "dump Member" set search_path = shop, public;
alter role "dump Member" set statement_timeout = '1min';
