-- The ltree extension.
create function nlevel(text) returns int language sql as 'select -1';
select nlevel('a.b');
drop function nlevel(text);
create extension ltree;
create table node (path ltree primary key);
insert into node values (''), ('a'), ('a.b'), ('a-b'), ('a.b.c'), ('a.Big_Cat.d'), ('ab.c'), ('a.c.b.c');
create index on node using gist (path);
insert into node select ('n.' || g)::ltree from generate_series(1, 600) g;
analyze node;
select path, nlevel(path), path || 'z', 'y'::text || path, index(path, 'c'), index(path, 'c', -1), lca(path, 'a.b.x'), path <@ 'a', path @> 'a.b' from node order by path;
select path from node where path > 'a.b' and path < 'ab' order by path desc;
--! let root = a // a.b // zz
select path from node where path <@ '@root@' order by 1;
select path from node where '@root@' @> path order by 1;
--! let pattern = * // a.*{1} // *.c // a.!b.* // *.big*@.* // *.cat%@.*{,2} // a|ab.b|c{1,}
select '@pattern@'::lquery, array_agg(path order by path)::text from node where path ~ '@pattern@';
--! let search = b & c // a&!(b|d) // ab | a* & cat@% | x
select '@search@'::ltxtquery, array_agg(path order by path)::text from node where path @ '@search@';
--! let bounds = 0, 2 // 1, -1 // -2, 1 // 2, 0 // 4, 1 // 1, 9
select subpath('a.b.c.d', @bounds@);
select subltree('a.b.c.d', @bounds@);
select p ?@> 'a.b.c', p ?<@ 'x', p ?~ '*.y', p ?@ 'b', p ? '{q,*.b}', p @> 'a.b.c'::ltree, lca(p) from (select '{a.b,x.y}'::ltree[] as p) s;
--! let wrong = a..b // a. // a b // .a
select '@wrong@'::ltree;
select repeat('a', 1001)::ltree;

--! let malformed = *{2,1} // a. // !*
select '@malformed@'::lquery;
select 'a &'::ltxtquery;
