drop table item, maker;
drop type mood;
