-- || with text, quote_literal and quote_nullable cast their argument to text. format and concat use its output.
--! let value = true // null::bool // '10.0.0.1'::inet // '10.0.0.0/8'::cidr // '::1'::inet // 'a'::char(3) // 'a'::"char" // 'a'::name // 1.50 // date '2024-03-01'
select @value@ || '!'::text as after, '!'::text || @value@ as before;
select quote_literal(@value@), quote_nullable(@value@), format('%L', @value@), concat(@value@);
create domain flag as bool;
create domain address as inet;
create table hosts (id int primary key, is_up flag, at address, state text);
insert into hosts values (1, true, '10.0.0.1'), (2, false, '10.0.0.2/24'), (3, null, null);
select id, quote_nullable(is_up), 'at ' || at from hosts order by id;
select id from hosts where 'at ' || at = 'at 10.0.0.1/32';
create index on hosts (('at ' || at));
set enable_seqscan = off;
select id from hosts where 'at ' || at = 'at 10.0.0.1/32';
reset enable_seqscan;
do $$ begin execute 'update hosts set state = ' || quote_literal(true) || ' where id = 1'; end $$;
select id from hosts where state = 'true';
create type shade as enum ('light', 'dark');
create function shade_text(shade) returns text immutable language sql return case when $1 = 'light' then 'L' else 'D' end;
create cast (shade as text) with function shade_text(shade);
select 'light'::shade || '!'::text, '!'::text || 'dark'::shade, quote_literal('dark'::shade), concat('dark'::shade);
drop cast (shade as text);
select 'light'::shade || '!'::text;
