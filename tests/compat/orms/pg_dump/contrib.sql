-- Extensions that come with PostgreSQL.
create schema extra;
create extension citext;
create extension pgcrypto;
create extension btree_gist;
create extension pg_trgm with schema extra;
create extension "uuid-ossp" with schema extra;
create table public.account (
    id uuid primary key default extra.uuid_generate_v5('6ba7b810-9dad-11d1-80b4-00c04fd430c8', 'x'),
    email citext unique not null,
    emails citext[],
    secret text default encode(digest('x', 'sha256'), 'hex'),
    constraint account_email check (email ~ '@')
);
create index account_like on public.account using gin (secret extra.gin_trgm_ops);
create table public.room_use (room int, during tstzrange, exclude using gist (room with =, during with &&));
insert into public.account (email, emails) values ('A@example.com', '{B@example.com}');
insert into public.room_use values (1, '[2024-01-01 00:00+00,2024-01-02 00:00+00)');
