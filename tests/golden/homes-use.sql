-- Reads and then changes what homes.sql has made.
select home_region from sys.shards where home_region is not null order by 1;
select relname, reloptions from pg_class where relname in ('eastern', 'moved') order by 1;
insert into eastern values (3, 'one');
insert into eastern values (3, 'three');
insert into moved values (30, 3);
alter table moved set (home_region = 'east');
select * from moved join eastern on eastern.id = moved.eastern order by 1;
