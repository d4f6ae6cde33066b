-- A range type without a canonical function keeps its bounds, whatever its subtype.
create type span as range (subtype = int, multirange_type_name = spans);
create type days as range (subtype = date);
select '[1,5]'::span, upper('[1,5]'::span), '(1,2)'::span, isempty('(1,2)'::span), span(1, 2147483647, '[]');
select '(2026-01-01,2026-01-02]'::days, '[1,5]'::span = '[1,6)', '[1,5]'::span -|- '[6,7]', '[1,5)'::span -|- '[5,7]';
select '[1,5]'::span * '(3,9)', '[1,5]'::span + '(5,9)', '[1,5]'::span - '[3,9)', range_merge('[1,2]'::span, '(7,9)');
select '{[1,2],[3,4]}'::spans, '{[1,2],(2,4]}'::spans, '{[1,9]}'::spans - '{[3,4]}';
select '[1,5]'::int4range, '{[1,2],[3,4]}'::int4multirange;
create table stay (during span primary key);
insert into stay values ('[1,5]'), ('[1,6)'), ('(0,5]');
select * from stay order by 1;
select range_agg(during), range_intersect_agg(during) from stay;
