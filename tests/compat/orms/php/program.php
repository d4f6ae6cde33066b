<?php
// PDO of PHP: php program.php URL, an empty database. Ends with another code than 0 at the first deviation.

function check(bool $holds, string $what): void
{
    if (!$holds) {
        fwrite(STDERR, "expected: $what\n");
        exit(1);
    }
}

function did(string $what): void
{
    echo "did\t$what\n";
}

function refused(string $state, callable $act): void
{
    try {
        $act();
    } catch (PDOException $error) {
        check($error->getCode() === $state, "$state, got {$error->getCode()} {$error->getMessage()}");
        return;
    }
    check(false, "$state");
}

$url = parse_url($argv[1]);
$address = "pgsql:host={$url['host']};port={$url['port']};dbname=" . ltrim($url['path'], '/') . ';sslmode=disable';
$connect = fn (array $options = []) => new PDO($address, $url['user'], '', $options + [
    PDO::ATTR_ERRMODE => PDO::ERRMODE_EXCEPTION,
    PDO::ATTR_DEFAULT_FETCH_MODE => PDO::FETCH_ASSOC,
]);
$db = $connect();
echo "tool\tPHP PDO\t" . PHP_VERSION . "\n";
check(str_starts_with($db->getAttribute(PDO::ATTR_SERVER_VERSION), '1'), 'a version');

$db->exec("create type mood as enum ('sad', 'happy');
    create table item (id serial primary key, name varchar(20) not null unique, price numeric(10, 2) check (price >= 0),
        raw bytea, flag boolean, made timestamptz default now(), feels mood default 'happy', tags text[])");
foreach ([false, true] as $emulated) {
    $db->setAttribute(PDO::ATTR_EMULATE_PREPARES, $emulated);
    $add = $db->prepare('insert into item (name, price, raw, flag) values (:name, :price, :raw, :flag) returning id');
    foreach (range(1, 100) as $n) {
        $add->bindValue('name', ($emulated ? 'e' : 'n') . $n);
        $add->bindValue('price', $n / 4);
        $add->bindValue('raw', "\0\xff'", PDO::PARAM_LOB);
        $add->bindValue('flag', $n % 2 === 0, PDO::PARAM_BOOL);
        $add->execute();
        check($add->fetchColumn() > 0, 'the new id');
    }
    $read = $db->prepare('select * from item where name = ?');
    $read->execute([($emulated ? 'e' : 'n') . '7']);
    $row = $read->fetch();
    check($row['price'] === '1.75' && $row['flag'] === false && $row['feels'] === 'happy', 'values');
    check(stream_get_contents($row['raw']) === "\0\xff'", 'bytes');
}
did('statements prepared by the server and by PDO; numbers, booleans, bytes, enums');

$about = $db->query('select id, name, price from item limit 1')->getColumnMeta(1);
check($about['native_type'] === 'varchar' && $about['table'] === 'item', 'metadata of a column');
check($db->lastInsertId('item_id_seq') === '200' && $db->lastInsertId() === '200', 'lastInsertId');
$cursor = $db->prepare('select id from item order by id', [PDO::ATTR_CURSOR => PDO::CURSOR_SCROLL]);
$cursor->execute();
check($cursor->fetch(PDO::FETCH_NUM, PDO::FETCH_ORI_LAST) === [200], 'the last row of a cursor');
check($cursor->fetch(PDO::FETCH_NUM, PDO::FETCH_ORI_ABS, 5) === [5], 'the fifth');
check($cursor->fetch(PDO::FETCH_NUM, PDO::FETCH_ORI_PRIOR) === [4], 'the one before');
$cursor = null;
did('column metadata, lastInsertId, scrolling cursors');

$db->pgsqlCopyFromArray('item', ["c1\t1.5", "c2\t\\N"], "\t", '\\\\N', 'name, price');
check(count($db->pgsqlCopyToArray('item', "\t", '\\\\N', 'name')) === 202, 'COPY to and from arrays');
$other = $connect();
$other->exec('listen news');
$db->exec("notify news, 'hello'");
check($other->pgsqlGetNotify(PDO::FETCH_ASSOC, 5000)['payload'] === 'hello', 'a notification');
did('COPY, LISTEN and NOTIFY');

$db->beginTransaction();
$db->exec("insert into item (name) values ('gone')");
$db->exec('savepoint inner_one');
refused('23505', fn () => $db->exec("insert into item (name) values ('c1')"));
refused('25P02', fn () => $db->exec('select 1'));
$db->exec('rollback to savepoint inner_one');
$db->rollBack();
check(!$db->inTransaction() && $db->query("select count(*) from item where name = 'gone'")->fetchColumn() === 0, 'undone');
refused('23514', fn () => $db->exec("insert into item (name, price) values ('x', -1)"));
refused('42P01', fn () => $db->query('select * from nowhere'));
refused('22P02', fn () => $db->prepare('select ?::int')->execute(['x']));
$kept = $connect([PDO::ATTR_PERSISTENT => true]);
check($kept->query('select 1')->fetchColumn() === 1, 'a persistent connection');
did('transactions, savepoints, error codes, persistent connections');
