-- Index builds and CHECK validation use the session's settings, also on a table large enough for a background job.
create table t (id int primary key, at timestamptz, a text);
insert into t select i, '2020-01-01 20:00+00', i from generate_series(1, 1100) i;
create function inner_call(text) returns text immutable language sql as $$ select $1 || '!' $$;
create function outer_call(text) returns text immutable language plpgsql as $$ begin return inner_call($1); end $$;
create index on t (outer_call(a));
create index concurrently on t (id) where outer_call(a) = '7!';
select id from t where outer_call(a) = '7!';
alter table t add constraint called check (outer_call(a) like '%!');
set timezone = 'Asia/Tokyo';
alter table t add constraint second_day check (at::date = '2020-01-02');
alter table t add constraint first_day check (extract(day from at) = 1);
alter table t add constraint printed check (at::text like '%+00') not valid;
alter table t validate constraint printed;
reset timezone;
set app.highest = 1000;
alter table t add constraint low check (id <= current_setting('app.highest', true)::int);
select conname, convalidated from pg_constraint where conrelid = 't'::regclass and contype = 'c' order by 1;
