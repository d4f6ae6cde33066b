-- What a copy of vector.sql must answer.
\set VERBOSITY sqlstate
select id, place, other, place <-> '[1,2,2]' from public.near order by id;
select public.nearest('[3,3,3]');
insert into public.near values (3, '[1]', null);
