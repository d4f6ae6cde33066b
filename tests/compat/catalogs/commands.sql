-- Each command that psql has for looking at a database, first with everything in view, then without.
set search_path = app, public;
\echo '== \\d (search_path = app)'
\d
\echo '== \\d+ (search_path = app)'
\d+
\echo '== \\dt (search_path = app)'
\dt
\echo '== \\dt+ (search_path = app)'
\dt+
\echo '== \\di (search_path = app)'
\di
\echo '== \\di+ (search_path = app)'
\di+
\echo '== \\dn (search_path = app)'
\dn
\echo '== \\dn+ (search_path = app)'
\dn+
\echo '== \\df (search_path = app)'
\df
\echo '== \\dv (search_path = app)'
\dv
\echo '== \\dv+ (search_path = app)'
\dv+
\echo '== \\dm (search_path = app)'
\dm
\echo '== \\ds (search_path = app)'
\ds
\echo '== \\dE (search_path = app)'
\dE
\echo '== \\dP (search_path = app)'
\dP
\echo '== \\dP+ (search_path = app)'
\dP+
\echo '== \\dp (search_path = app)'
\dp
\echo '== \\z (search_path = app)'
\z
\echo '== \\ddp (search_path = app)'
\ddp
\echo '== \\dT (search_path = app)'
\dT
\echo '== \\dD (search_path = app)'
\dD
\echo '== \\dD+ (search_path = app)'
\dD+
\echo '== \\dX (search_path = app)'
\dX
\echo '== \\dx (search_path = app)'
\dx
\echo '== \\dx+ (search_path = app)'
\dx+
\echo '== \\db (search_path = app)'
\db
\echo '== \\db+ (search_path = app)'
\db+
\echo '== \\dRp (search_path = app)'
\dRp
\echo '== \\dRs (search_path = app)'
\dRs
\echo '== \\dtx (search_path = app)'
\dtx
\echo '== \\dA (search_path = app)'
\dA
\echo '== \\dA+ (search_path = app)'
\dA+
\echo '== \\dF (search_path = app)'
\dF
\echo '== \\dFd (search_path = app)'
\dFd
\echo '== \\dFp (search_path = app)'
\dFp
\echo '== \\dFt (search_path = app)'
\dFt
\echo '== \\dL (search_path = app)'
\dL
\echo '== \\dL+ (search_path = app)'
\dL+
\echo '== \\dO (search_path = app)'
\dO
\echo '== \\da (search_path = app)'
\da
\echo '== \\do (search_path = app)'
\do
\echo '== \\dd (search_path = app)'
\dd
\echo '== \\des (search_path = app)'
\des
\echo '== \\det (search_path = app)'
\det
\echo '== \\deu (search_path = app)'
\deu
\echo '== \\dew (search_path = app)'
\dew
\echo '== \\dy (search_path = app)'
\dy
\echo '== \\drds (search_path = app)'
\drds
\echo '== \\du (search_path = app)'
\du
\echo '== \\du+ (search_path = app)'
\du+
\echo '== \\dg (search_path = app)'
\dg
\echo '== \\drg (search_path = app)'
\drg
\echo '== \\encoding (search_path = app)'
\encoding
\echo '== \\lo_list (search_path = app)'
\lo_list
reset search_path;
\echo '== \\d app.customers'
\d app.customers
\echo '== \\d+ app.customers'
\d+ app.customers
\echo '== \\d app.orders'
\d app.orders
\echo '== \\d+ app.orders'
\d+ app.orders
\echo '== \\d app.v_orders'
\d app.v_orders
\echo '== \\d+ app.v_orders'
\d+ app.v_orders
\echo '== \\d+ app.mv'
\d+ app.mv
\echo '== \\d app.customers_name_idx'
\d app.customers_name_idx
\echo '== \\d+ app.customers_partial_idx'
\d+ app.customers_partial_idx
\echo '== \\d app.s1'
\d app.s1
\echo '== \\d app.events'
\d app.events
\echo '== \\d+ app.events'
\d+ app.events
\echo '== \\d+ app.events_2024'
\d+ app.events_2024
\echo '== \\d app.rooms'
\d app.rooms
\echo '== \\d app.place'
\d app.place
\echo '== \\d'
\d
\echo '== \\dt app.*'
\dt app.*
\echo '== \\dtS pg_*class'
\dtS pg_*class
\echo '== \\di+'
\di+
\echo '== \\df'
\df
\echo '== \\df+ app.add'
\df+ app.add
\echo '== \\df app.*'
\df app.*
\echo '== \\dfp app.*'
\dfp app.*
\echo '== \\dft app.*'
\dft app.*
\echo '== \\dp'
\dp
\echo '== \\dp app.*'
\dp app.*
\echo '== \\z app.*'
\z app.*
\echo '== \\dT'
\dT
\echo '== \\dT+ app.*'
\dT+ app.*
\echo '== \\dtx'
\dtx
\echo '== \\dC app.*'
\dC app.*
\echo '== \\dd app.*'
\dd app.*
\echo '== \\dconfig work_mem'
\dconfig work_mem
\echo '== \\dAc btree integer'
\dAc btree integer
\echo '== \\dAf btree integer'
\dAf btree integer
\echo '== \\dAo btree integer_ops'
\dAo btree integer_ops
\echo '== \\dAp btree integer_ops'
\dAp btree integer_ops
\echo '== \\sf app.add'
\sf app.add
\echo '== \\sf+ app.touch'
\sf+ app.touch
\echo '== \\sf app.tidy'
\sf app.tidy
\echo '== \\sv app.v_orders'
\sv app.v_orders
\echo '== \\sv+ app.v_orders'
\sv+ app.v_orders
