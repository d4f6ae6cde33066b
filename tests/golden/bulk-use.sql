\connect bulk
select indexrelid::regclass::text, indisvalid from pg_index where indrelid = 'online'::regclass order by 1;
select count(*), sum(w), pg_typeof(min(w)) from online where v > 100;
insert into online values (0, 0, 0);
select v = repeat('large ', 400000), b = decode(repeat('00ff', 100000), 'hex') from large_values;
select count(*), sum(length(pad)) from wide;
create index later on online (w);
