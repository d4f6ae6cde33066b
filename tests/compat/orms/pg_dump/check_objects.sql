-- What a copy of objects.sql must answer.
\pset null '(null)'
\set VERBOSITY sqlstate
select * from shop.offer order by id;
insert into shop.offer values (3, '[2,3)');
select prices @> 2.0, upper(many), shop.price_range(1, 2), shop.price_ranges(shop.price_range(1, 2)) from shop.offer order by id;
select shop.mean(x), shop.joined_up(x::text, ',' order by x), shop.greatest_of(x) from generate_series(1, 4) x;
select shop.mean(x) over (order by x) from generate_series(1, 3) x;
select id from shop.towns order by id;
select row('a', 1, 'T')::shop.address operator(shop.===) row('b', 2, 'T')::shop.address, operator(shop.!!) 'sad'::shop.mood;
select 'happy'::shop.mood::int, length(row('a', 1, 'T')::shop.address);
select obj_description('shop.mean(numeric)'::regprocedure), has_function_privilege('dump_reader', 'shop.mean(numeric)', 'execute');
