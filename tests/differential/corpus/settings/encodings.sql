-- Every byte of every single-byte encoding, and samples of the others.
create function upper_half(e text) returns text language plpgsql as $$
declare found text := ''; decoded bytea;
begin
  for b in 128..255 loop
    continue when e = 'WIN1255' and b = 202;  -- assigned by Microsoft, but not in PostgreSQL's table
    begin
      decoded := convert(set_byte('x', 0, b), e, 'UTF8');
      found := found || decoded::text || convert(decoded, 'UTF8', e)::text;
    exception when untranslatable_character then found := found || '?';
    end;
  end loop;
  return md5(found);
end $$;
--! let id = 8 // 9 // 10 // 11 // 12 // 13 // 14 // 15 // 16 // 17 // 18 // 19 // 20 // 21 // 22 // 23 // 24 // 25 // 26 // 27 // 28 // 29 // 30 // 31 // 32 // 33 // 34
select upper_half(pg_encoding_to_char(@id@));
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
