-- int key, long parameter
select c1_0.id,c1_0.body from comments c1_0 where c1_0.id=$(int8:42);
-- varchar parameter
select u1_0.id from users u1_0 where u1_0.email=$(varchar:user42@example.com);
-- domain key
select o1_0.id from orders o1_0 where o1_0.tenant_id=$(int8:2) and o1_0.number=$(varchar:N42);
-- eager associations
select c1_0.id,p1_0.title,a1_0.name,k1_0.name from comments c1_0 left join posts p1_0 on p1_0.id=c1_0.post_id
left join users a1_0 on a1_0.id=p1_0.author_id left join categories k1_0 on k1_0.id=p1_0.category_id where c1_0.id=$(int4:42);
-- nested joins
select p1_0.id,t1_1.name from posts p1_0 left join (post_tags t1_0 join tags t1_1 on t1_1.id=t1_0.tag_id) on p1_0.id=t1_0.post_id
where p1_0.author_id=$(int8:21);
-- derived query over a left join
select p1_0.id from posts p1_0 left join users a1_0 on a1_0.id=p1_0.author_id where a1_0.id=$(int8:21);
-- batch fetch
select p1_0.id,p1_0.title from posts p1_0 where p1_0.id = any ($(int8[]:{1,2,3,4,5}));
-- batch fetch of int keys
select c1_0.id from comments c1_0 where c1_0.id = any ($(int8[]:{1,2,3,4,5}));
-- array of strings
select u1_0.id from users u1_0 where u1_0.email = any ($(varchar[]:{user1@example.com,user2@example.com}));
-- array of dates
select p1_0.id from posts p1_0 where p1_0.status='published' and p1_0.published_on = any ($(date[]:{2020-01-05,2020-01-09}));
-- array of dates for a timestamp
select p1_0.id from posts p1_0 where p1_0.created_at = any ($(date[]:{2020-01-01,2019-01-09}));
-- subselect fetch
select c1_0.post_id,c1_0.id from comments c1_0 where c1_0.post_id in (select p1_0.id from posts p1_0 where p1_0.author_id=$(int8:21));
-- Pageable
select p1_0.id from posts p1_0 order by p1_0.created_at desc offset $(int4:20) rows fetch first $(int4:10) rows only;
-- nulls last
select p1_0.id from posts p1_0 order by p1_0.id desc nulls last fetch first $(int4:10) rows only;
-- keyset
select o1_0.id from orders o1_0 where (o1_0.tenant_id,o1_0.id)>($(int4:2),$(int4:50)) order by o1_0.tenant_id,o1_0.id fetch first $(int4:10) rows only;
-- keyset without row values
select o1_0.id from orders o1_0 where o1_0.tenant_id>$(int4:0) or o1_0.tenant_id=$(int4:0) and o1_0.id>$(int4:50)
order by o1_0.tenant_id,o1_0.id fetch first $(int4:10) rows only;
-- embedded keys
select o1_0.total from orders o1_0 where (o1_0.tenant_id,o1_0.id) in (($(int4:1),$(int4:5)),($(int4:2),$(int4:6)));
-- optional filter
select p1_0.id from posts p1_0 where ($(int8:21) is null or p1_0.author_id=$(int8:21));
-- optional filter by coalesce
select p1_0.id from posts p1_0 where p1_0.author_id=coalesce($(int8:21),p1_0.author_id);
-- not distinct from [grows]
select u1_0.id from users u1_0 where u1_0.manager_id is not distinct from $(int8:42);
-- numeric parameter [grows]
select u1_0.id from users u1_0 where u1_0.id=$(numeric:42);
-- formula
select p1_0.id,(select count(*) from comments c where c.post_id=p1_0.id) from posts p1_0 order by p1_0.id desc fetch first $(int4:10) rows only;
-- size of a collection
select p1_0.id from posts p1_0 where (select count(1) from comments c1_0 where p1_0.id=c1_0.post_id)>$(int4:1) order by p1_0.id fetch first $(int4:5) rows only;
-- member of
select p1_0.id from posts p1_0 where $(int4:3) in (select t1_0.tag_id from post_tags t1_0 where p1_0.id=t1_0.post_id) order by p1_0.id fetch first $(int4:5) rows only;
-- exists over a join
select u1_0.id from users u1_0 where exists(select 1 from posts p1_0 join comments c1_0 on p1_0.id=c1_0.post_id
where p1_0.author_id=u1_0.id and c1_0.score>$(int4:2)) order by u1_0.id fetch first $(int4:5) rows only;
-- exists or exists
select u1_0.id from users u1_0 where exists(select 1 from posts p1_0 where p1_0.author_id=u1_0.id and p1_0.views>$(int4:20))
or exists(select 1 from comments c1_0 where c1_0.author_id=u1_0.id) order by u1_0.id fetch first $(int4:5) rows only;
-- exists with or inside
select u1_0.id from users u1_0 where u1_0.id=$(int8:42) and exists(select 1 from posts p1_0 where p1_0.author_id=u1_0.id or p1_0.id=u1_0.manager_id);
-- latest by max
select p1_0.title from posts p1_0 where p1_0.id=(select max(p2_0.id) from posts p2_0);
-- greatest of each group
select c1_0.id from comments c1_0 where c1_0.author_id=$(int8:42) and c1_0.id=(select max(c2_0.id) from comments c2_0 where c2_0.post_id=c1_0.post_id);
-- table per class
select f1_0.id,f1_0.clazz_ from (select id,owner_id,0 as clazz_ from only files union all select id,owner_id,1 as clazz_ from images) f1_0 where f1_0.id=$(int8:42);
-- versioned update
update posts set title=$(varchar:new),views=$(int4:43) where id=$(int8:42) and views=$(int4:42);
-- bulk delete with a join
delete from comments c1_0 using posts p1_0 where p1_0.id=c1_0.post_id and p1_0.author_id=$(int8:21);
-- bulk delete through WITH
with id_cte (id) as materialized (select p1_0.id from posts p1_0 where p1_0.author_id=$(int8:21)),
dml_cte as (delete from post_tags where post_id in (select id from id_cte) returning post_id),
dml_cte_2 as (delete from posts where id in (select id from id_cte) returning id) select count(*) from id_cte;
-- merge
merge into users as t using (select cast($(int8:42) as bigint) id, cast($(varchar:new) as text) as name) as s on (t.id=s.id)
when not matched then insert (id,email,name,active,created_at) values (s.id,s.name,s.name,true,now()) when matched then update set name=s.name;
-- merge from a query
merge into posts t using (select post_id, count(*) n from comments where author_id=$(int8:42) group by post_id) s on t.id=s.post_id
when matched then update set views=s.n;
-- scroll
declare rows cursor for select p1_0.id,c1_0.id from posts p1_0 left join comments c1_0 on p1_0.id=c1_0.post_id order by p1_0.created_at desc, c1_0.id;
