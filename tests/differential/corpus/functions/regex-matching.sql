-- Which match is taken, and how it is divided among the groups.
--! let pattern = ^(Dr|Drs)\s*(.*)$ // (?<=\d )(k|kg) // (a|ab)(c|bcd)(d*) // (a*?)(b*)(.*) // (.*?){1,1}(\d+)(.*) // (a*)+ // (a*)* // (a|b)*?c // ((a)|(b))+ // (\w)\1 // (\w+) \1\M // (?i)(K)g\y // b* // (?<!a+)b // a(?=b*c) // ^\w{1,255}$ // (?x) a b # note // (?b)\(a\)\{1,2\}b+ // ***=a. // [[:alpha:][.hyphen.]]+ // [^\d\s]{2,3}? // \141\x62 // (a){0}b // ()|\1
select t, regexp_match(t, '@pattern@'), regexp_replace(t, '@pattern@', '<\&>', 'g'), regexp_split_to_array(t, '@pattern@'), regexp_count(t, '@pattern@') from (values (''), ('Drs Who'), ('12 kg'), ('abcd'), ('aabbc-a.'), ('the the theme'), ('aab+')) v (t);
--! let wrong = a** // (a // a) // [b-a] // [a-c-e] // a{2,1} // a{256} // a{1 // (a\1) // (?=(a)\1) // \q // ^* // (?z)a // [[:nothing:]] // \u12
select 'a' ~ '@wrong@';
select regexp_matches(E'a\nb\n', '.?$', 'gn');
select substring('xxabyy' similar 'x*#"%#"y*' escape '#'), 'a_' similar to '[[:alpha:]_]+', '.' similar to '[[:alpha:]_]';
select U&'\0663' ~ '\d', U&'\212A' ~* '[a-z]';
