-- Pruning keeps every partition that holds a matching row, whatever the types of key and value.
set timezone = 'America/New_York';
create function scanned(query text) returns int language plpgsql as $$
declare line text; scans int := 0;
begin
  for line in execute 'explain (costs off) ' || query loop
    scans := scans + (line like '%Scan on%')::int;
  end loop;
  return scans;
end $$;
-- char(n): padding does not count.
create table listed (k char(3)) partition by list (k);
create table listed_1 partition of listed for values in ('eu', 'é');
create table listed_2 partition of listed for values in ('us', 'usa', '');
create table listed_3 partition of listed default;
create table ranged (k char(3)) partition by range (k);
create table ranged_1 partition of ranged for values from (minvalue) to ('eu');
create table ranged_2 partition of ranged for values from ('eu') to ('us');
create table ranged_3 partition of ranged for values from ('us') to (maxvalue);
create table hashed (k char(3)) partition by hash (k);
create table hashed_1 partition of hashed for values with (modulus 3, remainder 0);
create table hashed_2 partition of hashed for values with (modulus 3, remainder 1);
create table hashed_3 partition of hashed for values with (modulus 3, remainder 2);
create table unsized (k bpchar) partition by list (k);
create table unsized_1 partition of unsized for values in ('eu', 'eu ');
create table unsized_2 partition of unsized default;
create domain region as char(3);
create table regions (k region) partition by list (k);
create table regions_1 partition of regions for values in ('eu');
create table regions_2 partition of regions default;
create table varying (k varchar(4)) partition by list (k);
create table varying_1 partition of varying for values in ('eu');
create table varying_2 partition of varying default;
--! let t = listed // ranged // hashed // unsized // regions // varying
insert into @t@ values ('eu'), ('eu '), ('us'), ('usa'), (''), ('e'), ('é'), (e'eu\t'), (e'us\n');
--! let v = 'eu' // 'us   ' // e'eu\t' // 'eu'::char(5) // 'eu '::varchar // 'usaa'
select (select count(*) from @t@ where k = @v@), (select count(*) from @t@ where k < @v@), (select count(*) from @t@ where k <= @v@),
  (select count(*) from @t@ where k > @v@), (select count(*) from @t@ where @v@ <= k);
select count(*) from @t@ where k in ('eu', 'é', '');
select count(*) from @t@ where k = any ('{eu,"us ",null}'::bpchar[]);
select v, (select count(*) from @t@ where k = v) from (values ('eu'::char(2)), ('us')) s(v) order by 1;
select scanned($$select * from listed where k = 'eu'$$), scanned($$select * from ranged where k = 'eu'$$),
  scanned($$select * from hashed where k = 'eu'$$), scanned($$select * from ranged where k < 'eu'$$);
update listed set k = 'us' where k = 'eu';
delete from listed where k = 'us';
create table lists (k char(3)[]) partition by hash (k);
create table lists_1 partition of lists for values with (modulus 2, remainder 0);
create table lists_2 partition of lists for values with (modulus 2, remainder 1);
insert into lists values ('{a}'), ('{b}'), ('{c}'), ('{d}'), ('{e}');
select count(*) from unnest('{a,b,c,d,e}'::bpchar[]) v where (select count(*) from lists where k = array[v]) = 1;
-- Dates and timestamps. 02:30 does not exist on that day, and is the same instant as 03:30.
create table days (k date) partition by range (k);
create table days_1 partition of days for values from (minvalue) to ('2024-03-10');
create table days_2 partition of days for values from ('2024-03-10') to (maxvalue);
create table locals (k timestamp) partition by range (k);
create table locals_1 partition of locals for values from (minvalue) to ('2024-03-10 03:00');
create table locals_2 partition of locals for values from ('2024-03-10 03:00') to (maxvalue);
create table instants (k timestamptz) partition by range (k);
create table instants_1 partition of instants for values from (minvalue) to ('2024-03-10');
create table instants_2 partition of instants for values from ('2024-03-10') to (maxvalue);
--! let moments = days // locals // instants
insert into @moments@ values ('2024-03-09'), ('2024-03-10'), ('2024-03-10 02:30'), ('2024-03-10 03:30'), ('infinity');
--! let type = date // timestamp // timestamptz
select count(*) from @moments@ where k = any (array['2024-03-09', '2024-03-10']::@type@[]);
select (select count(*) from @moments@ where k = @type@ '2024-03-10'), (select count(*) from @moments@ where k < @type@ '2024-03-10'),
  (select count(*) from @moments@ where k >= @type@ '2024-03-10'), (select count(*) from @moments@ where k = @type@ 'infinity');
select count(*) from locals where k::timestamptz = '2024-03-10 03:30';
-- Numbers that are equal without being the same.
create domain amount as bigint;
create table numbers (i int2, d amount, f float4, n numeric) partition by hash (i);
create table numbers_1 partition of numbers for values with (modulus 2, remainder 0) partition by hash (f, n);
create table numbers_11 partition of numbers_1 for values with (modulus 2, remainder 0);
create table numbers_12 partition of numbers_1 for values with (modulus 2, remainder 1);
create table numbers_2 partition of numbers for values with (modulus 2, remainder 1) partition by range (d);
create table numbers_21 partition of numbers_2 for values from (minvalue) to (0);
create table numbers_22 partition of numbers_2 default;
insert into numbers select i, i, f, n from generate_series(-3, 3) i, unnest('{-0,NaN,0.5,0.1}'::float4[]) f, unnest('{1.0,0.00,NaN}'::numeric[]) n;
--! let f = 0 // 'NaN' // 0.5 // 0.1
select count(*) from numbers where f = @f@::float8 and n = 1.000 and i = any ('{-3,-2,1,2,100000}'::int8[]) and d <> 3;
select count(*) from numbers where f = @f@::float4 and n = 0 and i = -1::int8 and d < 0;
select count(*) from numbers where d in (-1, 2);
-- A row of NULLs IS NULL, but is routed as a value.
create type pair as (a int, b int);
create table pairs (k pair) partition by list (k);
create table pairs_1 partition of pairs for values in (null);
create table pairs_2 partition of pairs default;
insert into pairs values (null), ('(,)'), ('(1,)'), ('(1,2)');
-- PostgreSQL's own pruning loses that row. Quorate ignores the setting.
set enable_partition_pruning = off;
select count(*) from pairs where k is null;
reset enable_partition_pruning;
select count(*) from pairs where k is not null;
create type mood as enum ('sad', 'fine', 'glad');
create table moods (k mood) partition by range (k);
create table moods_1 partition of moods for values from (minvalue) to ('fine');
create table moods_2 partition of moods default;
insert into moods values ('sad'), ('fine'), ('glad');
select count(*) from moods where k = any (array['sad', 'glad']::mood[]);
select count(*) from moods where k < 'glad';
-- The operators of text search types do not order values by their text.
create domain words as tsvector;
create table documents (k words, q tsquery) partition by list (k);
create table documents_1 partition of documents for values in ('b', 'ab');
create table documents_2 partition of documents default partition by range (q);
create table documents_3 partition of documents_2 for values from (minvalue) to ('b');
create table documents_4 partition of documents_2 for values from ('b') to (maxvalue);
insert into documents values ('b', 'b'), ('ab', 'a'), ('a b', 'a & b'), ('', 'c'), ('a:1', 'a | b | c');
select count(*) from documents where k < any (array['a b', 'ab']::tsvector[]);
select count(*) from documents where k <= any ((select array['a b'])::tsvector[]);
select count(*) from documents where k < all (array['a b']::tsvector[]);
select count(*) from documents where q > any (array['zz']::tsquery[]);
select count(*) from documents where not q <= all (array['zz']::tsquery[]);
select count(*) from documents where tsvector_lt(k, 'a b');
select count(*) from documents where (k, 1) < ('a b'::tsvector, 2);
select count(*) from documents where k = 'ab';
