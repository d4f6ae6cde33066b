select at, count(*), sum(device), sum(level), sum(length(note)) from readings group by 1 order by 1;
select count(*) from generate_series(0, 299) i where (select level from readings where device = i * 5000 and at = 1) >= 100;
select count(*), sum(device) from readings where level = 42;
insert into readings values (5000, 4, 0, 'again');
update readings set level = level + 1 where at = 3;
select at, level from readings where device = 5000 order by 1;
