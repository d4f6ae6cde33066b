-- Explicit casts through text, snapshots, record images, and rounding at the edges.
select ('x' || md5('job'))::bit(32)::int, '1'::text::bit(4), '10101'::text::varbit(2), 12345::varchar(2), '{abc}'::text::char(2)[];
select s, txid_snapshot_xmin(s), txid_snapshot_xip(s), txid_visible_in_snapshot(6, s) from (values ('5:9:5,7,7'::txid_snapshot)) v (s);
select '9:5:'::pg_snapshot;
select a *= b, a = b, a *<> a from (select row(1.0) as a, row(1.00) as b offset 0) s;
select float8send(1.5), int4send(7), uuid_send('00000000-0000-0000-0000-000000000001'), textin(int4out(5));
select sqrt(1.000000000000007), gcd('inf'::numeric, 4), stddev(n), to_char(2.5e-400, '9.9EEEE') from generate_series(1, 400, 7) n;
select cosd(270), tand(270), width_bucket(0::float8, -1.7e308, 1.7e308, 4), float8_accum('{2,4,2}', 8);
select 'a%'::bytea like 'a!%'::bytea escape '!'::bytea, encode(repeat('a', 57)::bytea, 'base64');
