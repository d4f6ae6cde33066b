-- Changes that the slot has not read, one of them with a notification.
\connect stalled
update published set n = 1 where id = 1;
update unpublished set n = 1 where id = 1;
update published_later set n = 1 where id = 1;
delete from published where id = 2; notify stalled, 'deleted';
delete from unpublished where id = 2;
