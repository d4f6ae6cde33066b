select count(*), sum(length(pad)) from published;
select count(*) from unpublished;
update published set pad = 'changed' where id = 300 returning id;
insert into unpublished values (1, 'new') returning id;
