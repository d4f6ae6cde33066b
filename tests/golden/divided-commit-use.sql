select count(*), sum(n), sum(length(pad)) from staged;
update staged set n = 0 where id = 1200000 returning length(pad);
