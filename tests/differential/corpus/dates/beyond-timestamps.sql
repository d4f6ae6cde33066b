-- A date or timestamp that has no value in the other type is beyond every finite value, but not infinite.
--! let op = < // = // >
select date '300000-01-01' @op@ timestamp 'infinity', date '300000-01-01' @op@ timestamptz 'infinity';
select timestamp 'infinity' @op@ date '300000-01-01', timestamp '294276-12-31 23:59:59.999999' @op@ date '294277-01-01';
select date 'infinity' @op@ timestamp 'infinity', date '-infinity' @op@ timestamptz '-infinity';
create table days (day date);
insert into days values ('2024-01-01'), ('300000-01-01'), ('infinity'), (null);
create table moments (moment timestamp primary key, zoned timestamptz unique);
insert into moments values ('2024-01-01', '2024-01-01'), ('infinity', 'infinity');
select day, moment from days join moments on day @op@ moment order by 1, 2;
select day, moment from days join moments on day @op@ zoned order by 1, 2;
select moment from moments where moment @op@ date '300000-01-01' order by 1;
set timezone = 'America/Los_Angeles';
select timestamp '294276-12-31 23:00' @op@ timestamptz 'infinity';
set timezone = 'Asia/Tokyo';
select date '4714-11-24 BC' @op@ timestamptz '-infinity';
reset timezone;
