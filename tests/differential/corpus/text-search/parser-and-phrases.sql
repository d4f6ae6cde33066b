-- Tokens of the default parser, and operators that depend on positions.
--! let text = see www.example.org/ or example.org:80/a?b=c<br/> // lib-2.5 a-b-3 1.2.3 -1.2.3 2e5x x_1@a-b.net // <a href="x>y">go</a> &amp; <style>p {}</style> a < b // ../up ~/home /etc/a.conf v1.x 10/12
select * from ts_parse('default', '@text@') with ordinality order by 3;
--! let query = b:A // !b:A // !a <-> !c // (a | b <-> c) <-> d // c <-> d // a & !e
select v @@ q, strip(v) @@ q, ts_rank_cd(v, q), ts_headline('simple', t, q, 'MinWords=1, MaxWords=3') from (values ('a d c b c d'), ('a b d')) s (t), to_tsvector('simple', t) v, to_tsquery('simple', '@query@') q;
select websearch_to_tsquery('simple', 'site:docs or(x) --y - z "p q');
select tsvectorsend('a:1A,3 b'), tsquerysend('a:*B <2> !b | c');
create table saved (q tsquery primary key);
insert into saved values ('a & b'), ('z'), ('m | nn'), ('bb');
select count(*) from saved where q > 'z' and q < 'x & yyyy';
