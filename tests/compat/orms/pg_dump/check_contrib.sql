-- What a copy of contrib.sql must answer.
\set VERBOSITY sqlstate
select id, email, secret from public.account where email = 'a@EXAMPLE.com' and 'b@example.com' = any (emails);
insert into public.account (id, email) values (extra.uuid_nil(), 'a@example.COM');
insert into public.account (id, email) values (extra.uuid_nil(), 'nobody');
insert into public.room_use values (1, '[2024-01-01 10:00+00,2024-01-01 12:00+00)');
insert into public.room_use values (2, '[2024-01-01 10:00+00,2024-01-01 12:00+00)');
select extname, extnamespace::regnamespace from pg_extension order by 1;
