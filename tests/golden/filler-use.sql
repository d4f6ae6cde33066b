select count(*), sum(length(v)) from filler;
