-- Options of COPY that do not fit together, and the DEFAULT marker.
create table parcel (id serial, label text, weight int);
copy parcel to stdout (format csv, force_null (label));
copy parcel (id) to stdout (format csv, force_quote (label));
copy parcel to stdout (format csv, force_quote (missing));
copy parcel to stdout (default 'x');
copy parcel to stdout (delimiter ',', null 'a,b');
copy parcel to stdout (encoding 'ebcdic');
copy parcel (id, id) to stdout;
copy (delete from parcel) to stdout;
copy parcel from stdin (default '?');
7	given	1
?	generated	2
\.
copy parcel from stdin (default '?');
8	no default	?
\.
create table letter () inherits (parcel);
insert into letter values (9, 'child', 0);
copy parcel to stdout (format csv, header, force_quote *);
