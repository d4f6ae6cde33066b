-- Run on 1cf666c, one statement at a time. The last one is committed to the journal and then stops the node at every start.
create table documents (id int primary key, body jsonb);
create index documents_body on documents (body);
insert into documents values (1, '"short"');
-- This key fits, but the key of its old version does not.
insert into documents select 2, jsonb_agg(null::int) from generate_series(1, 40000);
insert into documents values (3, to_jsonb(repeat('x', 75000)));
