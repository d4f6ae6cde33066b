-- A volatile function sees the rows that its own statement has already stored.
create table invoice (number int primary key, total int);
create function next_number() returns int language sql as 'select coalesce(max(number), 0) + 1 from invoice';
create function is_new(int) returns bool language sql as 'select not exists (select from invoice where total = $1)';
insert into invoice values (next_number(), 10), (next_number(), 20);
insert into invoice values (10, 30), (11, 40), (next_number() + 1, 50);
insert into invoice values ((select next_number()), 60), ((select next_number()), 70);
alter table invoice alter number set default next_number();
insert into invoice values (default, 80), (default, 90);
insert into invoice (total) values (100), (110);
copy invoice (total) from stdin;
120
130
\.
copy invoice from stdin (default '?');
?	140
?	150
\.
copy invoice from stdin where is_new(total);
100	160
101	160
\.
select * from invoice order by 1;
