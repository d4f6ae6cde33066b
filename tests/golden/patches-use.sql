select count(*), sum(n), sum(length(tag)), md5(string_agg(pad, ',' order by id)) from patched;
select count(*), sum(id) from patched where n = 3;
update patched set tag = tag || '!' where id in (3901, 3999) returning id, tag, length(pad);
