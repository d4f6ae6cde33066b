select relname, reloptions from pg_class where relname ~ '^(invoices|currencies)' and reloptions is not null order by 1;
select sum((select count(*) from invoices where tenant = t)), sum((select sum(length(body)) from invoices where tenant = t)) from generate_series(0, 39) t;
select sum((select count(*) from invoices where customer = c)) from generate_series(0, 122) c;
select md5(string_agg(body, '' order by id)) from invoices;
insert into invoices values (1, 1, 0, '');
select code from currencies where digits = 0;
