-- Plans that stop early: they must not lose rows, nor evaluate or lock what the query does not ask for.
create table parent (id int primary key, label text);
create table child (id int primary key, parent_id int, amount int, word text);
insert into parent select i, 'p' || i from generate_series(1, 300) i;
-- The first parent has more children than one batch holds.
insert into child select i, case when i <= 700 then 1 else i % 250 + 1 end, i % 10, case when i > 900 then 'none' else i::text end from generate_series(1, 1500) i;
create index on child (parent_id);
analyze parent, child;
--! let skipped = 0 // 255 // 699 // 703
select p.id, c.id from parent p join child c on c.parent_id = p.id order by p.id, c.id limit 3 offset @skipped@;
select p.id, c.id from parent p left join child c on c.parent_id = p.id and c.id % 700 = 1 order by p.id, c.id limit 3;
select p.id, c.id from parent p left join child c on c.parent_id = p.id and c.id + p.id = 701 order by p.id, c.id limit 3;
--! let negation = not not // not
--! let wanted = 2 // 701 // 9999
select p.id from parent p where @negation@ exists (select from child c where c.parent_id = p.id and c.id + p.id = @wanted@) order by p.id limit 2;
select parent_id, id from child order by parent_id desc, amount, id limit 4 offset 3;
select count(*) from (select from child order by parent_id, amount fetch first 2 rows with ties) s;
select id, word::int from child order by id limit 3;
select distinct parent_id from child order by parent_id limit 3;
select parent_id, count(*) from child group by parent_id order by parent_id limit 2;
-- Windows over a beginning of their partition.
--! let frame = rows between current row and 9 following // range between unbounded preceding and current row // groups between 1 preceding and current row exclude ties // range between current row and 1 following
select id, count(*) over (order by id @frame@) from child order by id limit 2;
select parent_id, count(*) over (order by parent_id range current row) from child order by parent_id limit 2 offset 699;
select id, lead(id, 40) over w, lag(id, -3) over w, ntile(500) over w from child window w as (order by id) order by id limit 4;
select id, lead(id, 2, 100 / (id - 3)) over (order by id) from child order by id limit 1;
select * from (select id, row_number() over (order by id desc) r, count(*) over () from child) s where r <= 2 order by r;
select * from (select id, row_number() over (order by id) r from child) s where r < 0;
-- Volatile functions run once for each row that is returned.
create sequence calls;
select p.id, nextval('calls') from parent p join child c on c.parent_id = p.id order by p.id limit 2;
select nextval('calls');
select id from child where id = (select nextval('calls')) or id = 1 order by id;
select p.id, c.id from parent p join child c on c.id = p.id where p.id = (select nextval('calls'));
select nextval('calls');
-- Extremes.
select min(id), max(id), min(parent_id), max(parent_id) from child where id > 9999;
select max(parent_id) from child having min(id) = 1;
select min(parent_id) filter (where id > 800), max(id) from child;
create table signed (n int, word text);
insert into signed select i, (array['a', 'B', 'c', null])[i % 4 + 1] from generate_series(-500, 500) i;
create index on signed (n);
create index on signed (word desc);
analyze signed;
select min(n::oid), max(n::oid) from signed;
select min(word collate "C"), max(word collate "C") from signed;
