create table station (
    id int primary key,
    name text not null unique,
    area text not null,
    details jsonb not null
);
create table reading (
    id bigint generated always as identity primary key,
    station int not null references station on delete cascade,
    device uuid not null,
    taken timestamptz not null,
    level numeric(9, 2) check (level >= 0),
    flow double precision,
    remark text
);
create index on reading (station, taken);
insert into station
select n, 'station ' || md5(n::text), 'area ' || n % 23,
       jsonb_build_object('height', n % 900, 'tags', jsonb_build_array('t' || n % 7, 't' || n % 31))
from generate_series(1, 2000) n;
insert into reading (station, device, taken, level, flow, remark)
select 1 + n::bigint * 7919 % 2000, md5((n % 5000)::text)::uuid, timestamptz '2024-01-01' + n * interval '97 s',
       n % 9973 / 7.0, sqrt(n), case when n % 5 > 0 then repeat(md5(n::text), 1 + n % 3) end
from generate_series(1, 150000) n;
create index on reading (device);
create index on reading (taken) where remark is null;
create extension pg_trgm;
create index on station using gin (name gin_trgm_ops);
create index on station using gin (details);
analyze station, reading;
checkpoint;

select area, count(*), avg(level), max(flow), count(distinct device)
from reading join station s on s.id = station group by area order by 2 desc;
select date_trunc('week', taken), sum(level * (1 - 0.05)), count(*) filter (where remark like '%ab%')
from reading where taken >= '2024-02-01' group by 1 having count(*) > 10 order by 1;
select name from station s
where not exists (select from reading where station = s.id and level > 1400) order by name limit 20;
select sum(place) from (select rank() over (partition by station order by flow desc) place from reading) ranked;
select id, remark from reading order by remark desc nulls last, id limit 100;
select * from reading where id <= 20000;

do $$
declare
    recent record;
    total numeric := 0;
begin
    for n in 1..1500 loop
        for recent in select taken, level from reading where station = n order by taken desc limit 10 loop
            total := total + recent.level;
        end loop;
        perform count(*) from station where name like '%' || left(md5(n::text), 6) || '%';
        perform details ->> 'height' from station where details @> jsonb_build_object('height', n);
        execute format('select s.name, count(*) from station s left join reading r on r.station = s.id
                        where s.id in (%s, %s) group by s.id', n, n + 1);
        if n % 10 = 0 then
            update reading set level = level + 1, device = gen_random_uuid() where station = n;
            insert into station values (n, 'renamed ' || n, 'area 0', '{}')
                on conflict (id) do update set name = excluded.name;
            delete from station where id = n - 5;
            commit;
        end if;
    end loop;
end $$;

update reading set flow = flow + 1 where id % 4 = 0;
delete from reading where id % 9 = 0;
checkpoint;
