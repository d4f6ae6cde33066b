-- An extension that PostgreSQL 16's package of the tests has.
create extension vector;
comment on extension vector is 'near things';
create table public.near (id int primary key, place vector(3), other vector);
create index near_place on public.near using hnsw (place vector_cosine_ops) with (m = 8);
create function public.nearest(v vector) returns int language sql stable
  as 'select id from public.near order by place <-> v limit 1';
insert into public.near values (1, '[1,2,3]', '[1]'), (2, '[3,2,1]', null);
