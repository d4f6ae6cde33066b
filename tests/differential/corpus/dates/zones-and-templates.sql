-- Zones given as offsets, unusual input forms, and templates.
--! let zone = GMT+2 // UTC-5:30 // PST+03:00 // MSK // SGT // CET // MET DST // +0530 // - 3 // -0097 // EST5EDT // Etc/GMT+4 // Nowhere/City
select timestamptz '2012-07-01 12:00 @zone@';
--! let offset = +03 // -2:30 // +100 // 2 // +16 // UTC+3 // MSK
select make_timestamptz(2012, 7, 1, 12, 0, 0, '@offset@');
set time zone 5.75;
select timestamptz '2024-03-01 12:00+00', to_char(timestamptz '2024-03-01 12:00+00', 'TZ OF FMOF');
set time zone 'CET';
select timestamptz '2024-07-01 12:00+00', timestamptz '30000-07-01 12:00+00', timestamptz '2024-07-01 12:00+00' at time zone 'CET';
reset time zone;
--! let moment = +infinity // 2020-01-02 epoch // J2459000-03 // 2020-02-Mar // 120200102 10:00 // 20200102T101112-05 // 2020.060 // 10:00 10:00 2020-01-02 // Thu, 02 Jan 2020 10:00:00 GMT
select timestamptz '@moment@';
--! let span = 1 month - 1 day // 3 days - 01:02:03 // P0003-04 // P00010203T040506 // PT1.5 // P1e2D // 2 millenniums // 1:02:03 4 ms // 200000000 years // 1.5 weeks ago // -1-2 +3 -4:05 // 1 2 hours
select interval '@span@';
--! let call = '2020 IX 3', 'YYYY RM DD' // '2020 + MAY', 'YYYY MON' // '2021 366', 'YYYY DDD' // '19 05', 'CC YY' // '2020-03-Apr', 'YYYY-MM-Mon' // '1.2345', 'SS.FF2' // '2020 -00:30', 'YYYY TZH:TZM' // '2020 10 Wed', 'IYYY IW Dy' // '2020  5', 'FXYYYY MM' // '13 PM', 'HH24 PM'
select to_timestamp(@call@);
select to_char(date '2020-01-02', '"a \"quoted\" day" DD\MM'), to_char(interval '-3 months -5 minutes', 'RM MM MI');
--! let item = "2020-01-02 03:04:05+6" // "03:04:05.5 -02:30" // "2020-01-02T03:04:05" // "2020-01-02 03:04"
select jsonb_path_query('@item@', '$.datetime()');
select jsonb_path_query('@item@', '$.datetime("YYYY-MM-DD HH24:MI:SSTZH")');
