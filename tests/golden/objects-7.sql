-- Objects that need cluster version 4.
create database seven template template0 locale_provider icu icu_locale 'en-US' locale 'C';
\connect seven
create collation folded (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
create collation swedish (provider = icu, locale = 'sv');
create collation spaced (locale = 'en_US.UTF-8');
create domain mail as text collate folded;
create table people (name text primary key, address mail unique, town text collate swedish, title text collate spaced);
create index on people (town);
create index on people (title);
insert into people values ('bob', 'Bob@example.com', 'Åre', 'a c'), ('Ann', 'ann@example.com', 'Zürich', 'ab'),
    ('Éva', 'EVA@example.com', 'Aalen', 'ad');
create table words (word text) partition by range (word);
create table early_words partition of words for values from (minvalue) to ('m');
create table late_words partition of words default;
insert into words values ('Zoo'), ('apple'), ('Égal');
create table codes (code char(4)) partition by hash (code);
create table even_codes partition of codes for values with (modulus 2, remainder 0);
create table odd_codes partition of codes for values with (modulus 2, remainder 1);
insert into codes select i::text from generate_series(1, 20) i;
create table documents (id int primary key, title text constraint titled not null, body text, data jsonb);
create index on documents using hash (body);
insert into documents select i, 'title ' || i, (select string_agg(md5(i || '-' || n), '') from generate_series(1, 400) n),
    jsonb_build_object('n', i, 'items', (select jsonb_agg(n * i) from generate_series(1, 3000) n)) from generate_series(1, 4) i;
update documents set title = 'retitled' where id = 1;
update documents set body = body || 'end' where id = 2;
update documents set id = 30 where id = 3;
delete from documents where id = 4;
create view items as select id, item, json_value(data, '$.n' returning int) as n, json_exists(data, '$.none') as has_none
    from documents, json_table(data, '$.items[0 to 1]' columns (item int path '$'));
create function retitle(wanted int) returns text language sql
    begin atomic merge into documents using (select) on id = wanted when matched then update set title = 'merged'
    returning merge_action() || ' ' || old.title || ' ' || new.title; end;
create aggregate counted(*) (sfunc = int8inc, stype = int8, initcond = '0');
create role seven_keeper;
grant maintain on documents to seven_keeper;
alter role seven_keeper set quorate.max_active_statements = 3;
alter database seven set pgaudit.role = 'seven_auditor';
revoke execute on function pg_sleep(double precision) from public;
create extension unaccent;
alter function unaccent(text) immutable;
create extension bloom;
create extension cube;
create extension earthdistance;
create extension lo;
create extension tsm_system_rows;
create table places (id int primary key, at point, extent cube, picture lo, a int, b int);
create index on places using gist (extent);
create index on places using bloom (a, b);
create trigger unlinks before update or delete on places for each row execute function lo_manage(picture);
insert into places values (1, '(1,2)', '(0,0),(2,2)', lo_from_bytea(70002, 'picture'), 1, 2), (2, '(4,6)', '(5,5),(6,6)', null, 3, 4);
create extension vector;
create table embeddings (id int primary key, whole vector(3), half halfvec(3), sparse sparsevec(5), bits bit(8));
create index on embeddings using hnsw (whole vector_l2_ops);
insert into embeddings select i, array[i % 13, i % 17, i / 10]::vector, array[i % 13, i % 17, i / 10]::halfvec,
    format('{1:%s,4:%s}/5', i, i % 7 + 1)::sparsevec, i::bit(8) from generate_series(1, 1500) i;
create index on embeddings using ivfflat (half halfvec_l2_ops) with (lists = 4);
create index on embeddings using hnsw (sparse sparsevec_l2_ops);
create index on embeddings using hnsw (bits bit_hamming_ops);
create index on embeddings using hnsw ((whole::halfvec(3)) halfvec_cosine_ops);
create publication filtered for table documents (id, title) where (id > 1);
select pg_create_logical_replication_slot('messages', 'test_decoding');
select pg_logical_emit_message(true, 'golden', 'inside');
select pg_logical_emit_message(false, 'golden', 'outside');
