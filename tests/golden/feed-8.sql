-- A slot with unread changes of the tables of `objects-8`, around a rename. Rows and names end as they were.
\connect eight
select pg_create_logical_replication_slot('eight', 'test_decoding');
insert into travel.routes (id, name, length) values (100, 'Mile', (1609, 'm'));
insert into members values (100, 'Admin');
insert into post.packets values (100, 5, 'large');
alter table post.packets rename grams to ounces;
update post.packets set ounces = 6 where id = 100;
alter table post.packets rename ounces to grams;
delete from post.packets where id = 100;
delete from members where id = 100;
delete from travel.routes where id = 100;
