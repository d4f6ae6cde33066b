--! let cast = array[1, null]::anyarray // 1::anyelement // 1::anyarray // int4range(1, 2)::anyrange // array[1]::anynonarray // 1.5::anycompatible
select @cast@;
create view polymorphic as select '{1}'::int[]::anyarray as a;
select a, pg_typeof(a), pg_get_viewdef('polymorphic') from polymorphic;
--! let path = -$[*] // strict -$[*] // +$[0] // $ ? (exists(-@)) // (-$[*]).abs()
select jsonb '["1", 2]' @? '@path@';
-- The square of the last two has more digits than a product keeps.
create table tiny (x numeric);
insert into tiny values (0), (5e-500), (-5e-500), (5e-500 - 1e-16000), (-5e-500 + 1e-16000), (0), (0), (0), (0);
select trim_scale(var_samp(x) * 1e1000), trim_scale(var_pop(x) * 1e1000) from tiny;
select trim_scale(round(var_samp(x), 20)), trim_scale(round(stddev(x), 20)) from unnest(array[1, 3, 8 + 1e-9000]) x;
select host(client_addr), client_addr << '127.0.0.0/8' from pg_stat_activity where pid = pg_backend_pid();
