"""Bank transfers that are each applied exactly once: `seq 100 | python transfers.py URL`.

Needs `account (id int PRIMARY KEY, balance bigint)` with ids 0 to 99, and
`ledger (transfer int, source int, target int, amount int)`. Reads transfer numbers, and prints
each when it has committed.
"""

import sys
from concurrent.futures import ThreadPoolExecutor

import psycopg

import quorate

ACCOUNTS = 100
WORKERS = 4


def transfer(pool: quorate.Pool, number: int) -> None:
    source, target, amount = number % ACCOUNTS, number * 7 % ACCOUNTS, number % 9 + 1

    def body(connection: psycopg.Connection) -> None:
        update = "UPDATE account SET balance = balance + %s WHERE id = %s"
        connection.execute(update, [-amount, source])
        connection.execute(update, [amount, target])
        insert = "INSERT INTO ledger VALUES (%s, %s, %s, %s)"
        connection.execute(insert, [number, source, target, amount])

    pool.transaction(body)
    print(f"{number}\n", end="", flush=True)


def main(url: str) -> None:
    with quorate.Pool(url) as pool, ThreadPoolExecutor(WORKERS) as workers:
        list(workers.map(lambda number: transfer(pool, number), map(int, sys.stdin)))


if __name__ == "__main__":
    main(sys.argv[1])
