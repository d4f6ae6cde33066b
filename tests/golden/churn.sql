-- Enough log for the archiver to compute a second snapshot, in which none of it remains.
create table churn (v text);
insert into churn values ('');
do $$ begin for i in 1..70 loop update churn set v = repeat('x', 1000000) || i; commit; end loop; end $$;
delete from churn;
