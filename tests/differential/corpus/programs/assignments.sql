-- PL/pgSQL assignments: type modifiers, domains, parts of variables, records.
create type money_line as (currency char(3), amount numeric(6,2), tags text[]);
create domain positive as int check (value > 0);
create domain required as text not null;
create domain short_list as int[] check (cardinality(value) < 3);
create domain paid_line as money_line check ((value).amount > 0);
--! let type = char(3) // varchar(2) // bit(3) // numeric(4,1) // int // positive // required // text[] // bool
--! let value = '101' // '1'::text // 12.345 // -1 // null // true
do $$ declare v @type@ := @value@; begin raise notice '[%]', v; end $$;
do $$ declare v required; begin null; end $$;
--! let change = l.currency := upper('eur') // l.currency := 'euro' // l.amount := 1.005 // l.tags[2] := 'b' // l.nothing := 1 // top.l.amount := 3 // l := row('usd', 2.555, null) // ls[2].tags[1] := 'x' // ls[1].amount := 1e9 // n[2:3] := array[7.77, 8.88] // n[:1] := '{5}' // n[4] := 1.26 // s[2] := 5 // s[3] := 5 // p.amount := -1 // p.amount := 9 // select 'chf', 0 into p // found := true
do $$ <<top>> declare l money_line; ls money_line[]; n numeric(3,1)[] := '{1,2}'; s short_list := '{1}'; p paid_line := row('gbp', 1, null);
begin @change@; raise notice '% % % % % %', l, ls, n, s, p, found; end $$;
do $$ <<top>> declare r record := row(1, 'a'::text); begin
  raise notice '%', r.f2;
  select 2 as id, row('usd', 1, null)::money_line as line into r;
  r.line.amount := 2.555;
  raise notice '% %', to_jsonb(r), top.r.id;
  r := r.line;
  raise notice '% %', pg_typeof(r), r.currency;
end $$;
do $$ declare r record; begin select 1 as a into r; raise notice '% %', r.a, r.b; exception when undefined_column then raise notice '%', sqlerrm; end $$;
do $$ declare r record; begin r.a := 1; end $$;
do $$ declare l char(3); c l%TYPE := 'a'; d c % type := 'b'; begin raise notice '[%][%]', c, d; end $$;
do $$ declare c text; a int; begin foreach c, a in array array[('usd', 1.6, null)::money_line, null] loop raise notice '% %', c, a; end loop; end $$;
do $$ declare open int := 1; close int; raise int; begin open := 2; close = 3; raise := open + close; assert raise = 5; end $$;
create function no_line() returns money_line language plpgsql as $$ begin return null; end $$;
create function rounded_line() returns money_line language sql as $$ select 'a', 1.239, null::text[] $$;
create function paid(n numeric) returns paid_line language sql as $$ select row('usd', n, null)::money_line $$;
create function nothing() returns void language plpgsql as $$ begin end $$;
select no_line(), rounded_line(), paid(1), nothing();
select paid(0);
select currency::text, amount + 0 from no_line();
-- An assignment converts and checks its value in every iteration, not only in the first.
--! let target = int // bigint // int not null // positive // numeric(3,1) // varchar(1) // text
--! let step = 3 - i // nullif(3 - i, 0) // (i * 4.25)::numeric // (i * 4)::text
do $$ declare v @target@ := 1; begin for i in 1..4 loop v := @step@; raise notice '%', v; end loop; end $$;
do $$ declare r record; a int; b alias for a; begin for i in 1..3 loop b := i; r := row(a); r := row(a, 'x'); raise notice '%', r; end loop; end $$;
-- Integer results are assigned in place, and must still be checked against the variable's type.
--! let whole = smallint // int // bigint // positive
--! let result = v * 200 // v * 50000 // v::bigint * 4000000000 // v - 2 // v / (3 - i) // nullif(i, 3) + v // -v % 7
do $$ declare v @whole@ := 3; w int; begin for i in 1..4 loop w := i; v := @result@; w := w + 1; raise notice '% % %', v, w, pg_typeof(v); end loop; end $$;
