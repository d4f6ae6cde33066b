-- Domains and nested rows in json_populate_record, jsonb subscripts, and SQL/JSON formats.
create domain required as int not null;
create domain couple as int[] check (cardinality(value) = 2);
create type span as (low int, high int);
create domain ordered as span check ((value).low <= (value).high);
create type entry as (id required, two couple, extra jsonb, inner_span span);
--! let kind = json // jsonb
--! let document = {} // {"id": 1, "extra": null, "two": [1, "2"]} // {"id": 1, "two": [1]} // {"id": null}
select @kind@_populate_record(null::entry, '@document@')::text;
select @kind@_populate_record(row(1, null, null, row(1, 2))::entry, '{"inner_span": {"high": 5}}')::text;
select @kind@_populate_record(row(1, 2), '{"f2": 7}')::text;
select @kind@_populate_record(null::ordered, '{"low": 2, "high": 1}');
select * from @kind@_populate_recordset(null::ordered, '[{"low": 2, "high": 1}]');
create table docs (id int, d jsonb);
insert into docs values (1, '[5, 6]'), (2, '{"1": "one"}'), (3, null);
select d[1], d['1'], d[0][0] from docs order by id;
select d[1.5] from docs;
update docs set d[3]['0'] = '1' returning *;
update docs set d[2]['a'] = '1' where id = 1;
update docs set d[-9] = '1' where id = 1;
select json_object('a': '[1]'::bytea format json encoding utf8 returning bytea), json_array(1, '{"b":2}'::jsonb);
select json_arrayagg(t format json), json_arrayagg('x'), json_arrayagg(null) from (values ('[1]')) v (t);
select jsonb_path_query('[{"k": 1.5}, "pad", {"k": 2}]', '$[0, 2].keyvalue()');
select '$ ? (@ like_regex "[")'::jsonpath;
