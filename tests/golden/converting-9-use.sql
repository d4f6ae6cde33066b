\connect converting
select count(*), sum(id), sum(n), sum(length(pad)) from wide;
select id, n from wide where n in (3, -1499, -2999) order by 1;
insert into wide (id) values (1) returning n;
insert into waiting (id) values (2);
insert into waiting (id) values (10);
insert into waiting values (3, '{0}');
select * from doubled order by 1;
