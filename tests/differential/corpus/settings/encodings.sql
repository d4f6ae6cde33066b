-- Every byte of every single-byte encoding, and samples of the others.
create function decoded(bytes bytea, encoding text) returns text language plpgsql as $$
begin return convert_to(convert_from(bytes, encoding), 'UTF8')::text || convert(bytes, encoding, encoding); exception when others then return sqlstate; end $$;
select pg_encoding_to_char(e), md5(string_agg(decoded(set_byte('x', 0, b), pg_encoding_to_char(e)), '' order by b))
from generate_series(8, 34) e, generate_series(128, 255) b group by e order by e;
select e, pg_encoding_to_char(e), pg_encoding_max_length(e) from generate_series(-1, 42) e;
select pg_char_to_encoding(n) from unnest(array['Windows-1252', 'ISO-8859-15', 'shift_jis', 'koi8', '', 'ebcdic']) n;
select e, convert_to('表中', e), convert_from(convert_to('表中', e), e)
from unnest(array['SJIS', 'EUC_JP', 'GBK', 'EUC_CN', 'GB18030', 'BIG5', 'UHC', 'EUC_KR']) e;
select convert_to('€', 'WIN1252');
select convert_to('€', 'LATIN1');
select convert_from('\x95', 'SJIS');
set client_encoding = 'iso-8859-2';
select pg_client_encoding();
set client_encoding = 'ebcdic';
reset client_encoding;
