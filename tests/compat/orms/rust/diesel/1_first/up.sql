create table makers (id serial primary key, name varchar not null unique);
create table items (
    id uuid primary key,
    maker_id int4 not null references makers on delete cascade,
    price numeric not null check (price >= 0),
    details jsonb,
    tags text[] not null default '{}',
    made timestamp not null default now()
);
