create type mood as enum ('sad', 'happy');
create table maker (id serial primary key, name text not null unique, feels mood not null default 'happy');
create table item (
    id uuid primary key default gen_random_uuid(),
    maker_id int not null references maker on delete cascade,
    price numeric(10, 2) not null default 0 check (price >= 0),
    details jsonb,
    tags text[] not null default '{}',
    made timestamptz not null default now()
);
