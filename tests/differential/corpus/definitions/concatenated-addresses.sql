-- In a stored expression, || writes an address as it does in a query.
create domain address as inet;
create table host (
  id int primary key, ip inet, alias address,
  label text generated always as ('at ' || ip) stored,
  reversed text generated always as (alias || '!'::varchar) stored
);
create unique index host_label on host (('at ' || ip));
create unique index host_single on host ((id % 10)) where ip || '' like '%/32';
insert into host values (1, '10.0.0.1', '::1'), (2, '10.0.0.0/8', '10.0.0.2');
select *, label = 'at ' || ip from host order by id;
insert into host values (11, '10.0.0.11');
insert into host values (12, '10.0.0.12');
insert into host values (3, '10.0.0.1') on conflict (('at ' || ip)) do update set id = 4 returning id;
select id from host where 'at ' || ip = 'at 10.0.0.1/32';
create table copied (like host including all);
insert into copied (id, ip) values (1, '10.0.0.1') returning label;
create table routed (ip inet) partition by list ((ip || ''));
create table routed_one partition of routed for values in ('10.0.0.1/32');
create table routed_rest partition of routed default;
insert into routed values ('10.0.0.1'), ('10.0.0.2');
select tableoid::regclass, ip from routed order by 2;
select ip from routed where ip || '' = '10.0.0.1/32';
