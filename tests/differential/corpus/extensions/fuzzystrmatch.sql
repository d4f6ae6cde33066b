-- Edit distances and phonetic codes.
select soundex('Anne');
create extension fuzzystrmatch;
--! let pair = 'kitten', 'sitting' // '', 'abc' // 'abc', '' // '', '' // 'Straße', 'strasse' // 'same', 'same' // repeat('a', 256), 'b' // null, 'a'
select levenshtein(@pair@), levenshtein(@pair@, 2, 3, 4), levenshtein(@pair@, 1, 1, 5), difference(@pair@);
select least(levenshtein_less_equal(@pair@, 2), 3), levenshtein_less_equal(@pair@, -1), levenshtein_less_equal(@pair@, 2, 1, 1, 50);
--! let length = 0 // -1 // 1 // 3 // 256
select metaphone('Alexander Thompson', @length@), metaphone('', @length@);
select metaphone(repeat('a', 256), 4);
create table word (w text);
insert into word select unnest(string_to_array('Ashcraft,Tymczak,Pfister,12 o''Brien,,?!,Müller,Țara,Dąbrowa,тест,van Schermerhorn,San Jacinto,Jose,Caesar,chianti,Michael,chemistry,chore,orchestra,McHugh,Czerny,focaccia,bellocchio,accident,succeed,Mac Gregor,edge,laugh,Hugh,broughton,ghislane,cagney,tagliaro,danger,biaggi,rogier,bajador,cabrillo,gallegos,dumber,island,sugar,Holmsheim,schooner,Artois,nation,Thomas,Wasserman,Witzel,Filipowicz,Arnow,breaux,Zhao,knight,signed,Schwarz,Auerbach,Szlamawicz,Jackson,Kleinman,whale', ','));
-- Every pair of letter groups, in several surroundings.
create table part as select unnest(string_to_array('a,e,i,o,u,y,b,c,ch,cc,ck,cz,d,dg,f,g,gh,gn,h,j,k,l,ll,m,n,p,q,r,rs,s,sch,sh,sz,t,th,v,w,x,z,ia,er, ', ',')) p;
insert into word select format(frame, a.p, b.p) from part a, part b, unnest(array['%s%s', 'ma%s%so']) frame;
select w, soundex(w), text_soundex(w), metaphone(w, 10) from word;
select w, dmetaphone(w), dmetaphone_alt(w) from word;
select w, daitch_mokotoff(w) is null, array(select unnest(daitch_mokotoff(w)) order by 1) from word;
create index on word (dmetaphone(w));
select count(*) from word where dmetaphone(w) = dmetaphone('Tomas');
drop extension fuzzystrmatch;
drop extension fuzzystrmatch cascade;
select levenshtein('a', 'b');
