-- Text search values order as their operators say, wherever they are compared.
create type tagged as (words tsvector, n int);
create table doc (id int primary key, v tsvector, q tsquery, vs tsvector[], t tagged);
insert into doc select id, v, q, array[v], row(v, id)::tagged from (values
  (1, 'z'::tsvector, 'z'::tsquery), (2, 'a b c', 'a & b'), (3, 'aaaa', 'aaaa'), (4, 'b:1', 'b | c | d'), (5, 'z', '!y')) given(id, v, q);
create index on doc (vs);
create index on doc (t);
select greatest(a.v, b.v), least(a.q, b.q), (a.v, 1) < (b.v, 1), array[a.q] < array[b.q] from doc a, doc b order by a.id, b.id;
select array_agg(distinct v), array_agg(distinct q) from doc;
select percentile_disc(0.3) within group (order by v), percentile_disc(1) within group (order by q) from doc;
--! let scan = on // off
set enable_seqscan = off; set enable_indexscan = @scan@; select vs from doc order by vs;
set enable_indexscan = on;
select id from doc where vs > array['aaaa'::tsvector] order by id;
select id from doc where vs = array['z'::tsvector] order by id;
select id from doc where t < row('b:1', 0)::tagged order by t;
select max(vs), min(vs) from doc;
