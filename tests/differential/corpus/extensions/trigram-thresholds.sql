-- Thresholds and word operators of pg_trgm.
create extension pg_trgm;
--! let text = two words // a word, a sword // nothing
select strict_word_similarity(w, t), t %> w, t <->> w, w <<% t, t %>> w, w <<<-> t, t <->>> w from (values ('word', '@text@')) v (w, t);
select 'word' % 'wonder', show_limit();
select set_limit(0.1);
select 'word' % 'wonder', show_limit();
select set_limit(2);
set pg_trgm.word_similarity_threshold = 0.9;
select 'word' <% 'two words';
reset pg_trgm.word_similarity_threshold;
select 'word' <% 'two words';
