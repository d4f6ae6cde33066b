-- Tables with a placement, and values that are stored apart, before two more nodes join.
create table invoices (tenant int, id int, customer int, body text, primary key (tenant, id)) with (placement = leading_column);
create index on invoices (customer, id) with (placement = leading_column);
create table currencies (code text primary key, digits int) with (placement = every_node);
create index on currencies (digits);
insert into invoices select i % 40, i, i % 23, repeat(md5(i::text), case when i % 10 = 0 then 300 else 1 end) from generate_series(1, 400) i;
update invoices set customer = customer + 100 where id % 20 = 0;
insert into currencies values ('EUR', 2), ('JPY', 0);
