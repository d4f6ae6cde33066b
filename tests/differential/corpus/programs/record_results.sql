-- The field names of a result of type record.
create function from_select(n int) returns record language sql as 'select n as id, n::text as label';
create function from_variable(n int) returns record language plpgsql as 'declare r record; begin select n as low, n + 1 as high into r; return r; end';
create function from_row(n int) returns record language plpgsql as 'begin return (n, 2); end';
create function from_call(n int) returns record language plpgsql as 'begin return from_select(n); end';
--! let function = from_select // from_variable // from_row // from_call
select row_to_json(@function@(1))::text, to_jsonb(@function@(2));
select jsonb_agg(r order by n desc) from (select n, @function@(n) as r from generate_series(1, 3) n offset 0) made;
select to_jsonb(from_select(1)), to_jsonb(from_row(1)), to_jsonb(from_variable(1)), to_jsonb(row(1, row(2)));
do 'declare r record := from_variable(4); begin raise notice ''% %'', r.high, to_jsonb(r); end';
