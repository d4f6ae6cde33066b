-- The padding of char(n) does not count inside rows and arrays.
create table narrow (c char(2));
create table wide (c char(5));
insert into narrow values ('a'), ('b');
insert into wide values ('a'), ('c');
select n, w, n = w, n < w from narrow n, wide w;
select count(*) from (select row(c) from narrow union select row(c) from wide) u;
select array[n.c] = array[w.c], array[n.c] @> array[w.c], array_position(array[n.c], w.c), array_remove(array[n.c], w.c) from narrow n, wide w;
select count(*) from narrow n join wide w on array[n.c] = array[w.c];
select row('a '::text)::record = any (array[row('a'::text)]), array['a '] = array['a'];
-- Text search values and hstore order as in PostgreSQL, with and without an index.
create table document (v tsvector, q tsquery);
insert into document values ('b', 'b'), ('a:1', 'a & b'), ('a:2', 'a | b'), ('a:1A', '!a'), ('aa', 'a'), ('a b', 'c'), ('zzzzzzzzz', 'a <-> b'), ('a:1,2', 'a <2> b'), ('a:1 b', 'b & a'), ('a b:1', 'long'), ('', '!(a & b)');
--! let column = v // q
select @column@ from document order by 1;
select @column@, rank() over (order by @column@ desc) from document;
select array_agg(@column@ order by @column@), count(distinct @column@) from document;
create index on document (@column@);
set enable_seqscan = off;
select v from document where v > 'aa' order by v limit 4;
select q from document where q <= 'a | b' order by q desc;
create view later as select v from document where v >= 'a b' order by v;
select * from later order by v;
select pg_get_viewdef('later');
create extension hstore;
create table tagged (h hstore primary key);
insert into tagged values (''), ('b=>1'), ('a=>1,b=>2'), ('aa=>1'), ('a=>a1'), ('a=>NULL'), ('a=>""'), ('a=>1b2'), ('""=>a');
select h from tagged order by h;
select h from tagged where h #># 'a=>1b2' order by h desc;
reset enable_seqscan;
select h from tagged order by h || '';
drop extension hstore cascade;
-- Under the collation C only ASCII letters have a case or a class.
create table letters (c text collate "C");
insert into letters values ('Éa éB');
--! let value = c // 'Éa éB' collate "POSIX" // (c collate "C.utf8")
select lower(@value@), upper(@value@), initcap(@value@) from letters;
select @value@ ilike 'éA%', @value@ ilike any (array['éA%']), @value@ ~* '^éa', @value@ ~ '^\w', @value@ ~ '\ma', @value@ ~* '(É).*\1' from letters;
select regexp_replace(@value@, '[[:alpha:]]', '-', 'g'), regexp_split_to_array(@value@, '\W'), substring(@value@ from '\w+') from letters;
select regexp_matches(@value@, '\w+', 'g') from letters;
