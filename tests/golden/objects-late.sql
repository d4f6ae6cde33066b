-- Changes to rows of objects.sql that are already in an SSTable.
update shop.customers set visits = visits + 5 where id = 1;
update shop.orders set note = 'Changed cats', tags = '{new}' where id = 2;
delete from shop.orders where id = 3;
