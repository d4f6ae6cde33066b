\connect indexes_7
set enable_seqscan = off;
select name, length(content), md5(content), cardinality(lines) from files where name > 'file 8' or name = 'file 1' order by name;
select distinct owner from files where owner > 'a' order by owner desc nulls last;
select name from files where tag = 'RESUME 7';
select count(*) from files where owner || '/' || length(name) = 'Ärne/6';
select name from files where content = convert_to(repeat(md5('11'), 550), 'UTF8');
insert into files (name, tag) values ('other', 'resume 2');
update files set owner = 'Otto' where name = 'file 10' returning length(content), lines[2000];
insert into bookings values (1, '[2,4)');
set ivfflat.probes = 3;
select id from points order by at <+> '[50,50,49]' limit 1;
select id from points order by at <+> '[5,13.1,20]' limit 1;
select id from points where id > 300 order by at <#> '[1,1,1]' limit 1;
select id from points order by at <-> '[-8,-8,-8]' limit 1;
select id from points order by bits <%> 1000::bit(10) limit 1;
select id from points order by bits <~> 345::bit(10) limit 1;
