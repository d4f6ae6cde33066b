-- Tables with home regions, which only format 4 has.
create table eastern (id int primary key, v text unique) with (home_region = 'east');
insert into eastern values (1, 'one'), (2, 'two');
create table moved (id int primary key, eastern int references eastern);
insert into moved values (10, 1);
alter table moved set (home_region = 'west');
insert into moved values (20, 2);
