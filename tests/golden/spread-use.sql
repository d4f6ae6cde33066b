select count(*), sum(id), sum(hits) from spread;
select count(*) from generate_series(1, 200) i where (select hits from spread where id = i * 5000) is not null;
select count(*) from generate_series(1, 200) i where (select id from spread where name = 'name ' || i * 37 || ' of 200') > 0;
insert into spread values (1, 'name 37 of 200');
insert into spread values (15000, 'again');
update spread set hits = hits + 1 where id = 5000;
select * from spread where id <= 15000 order by id;
