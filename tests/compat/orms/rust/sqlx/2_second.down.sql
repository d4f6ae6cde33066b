alter table item drop column note;
