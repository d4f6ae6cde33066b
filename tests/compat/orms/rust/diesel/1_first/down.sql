drop table items; drop table makers;
