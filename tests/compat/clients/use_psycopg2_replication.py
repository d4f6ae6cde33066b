"""psycopg2's replication cursor reads the change feed: python use_psycopg2_replication.py URL."""

import sys
import time

import psycopg2
from psycopg2.extras import LogicalReplicationConnection, ReplicationCursor, ReplicationMessage, StopReplication

SLOT = "client_psycopg2"


def read_transaction(url: str) -> list[bytes]:
    """Reads one transaction of pgoutput messages on a new connection, and confirms it."""
    connection = psycopg2.connect(url, connection_factory=LogicalReplicationConnection)
    cursor: ReplicationCursor = connection.cursor()
    cursor.start_replication(slot_name=SLOT, options={"proto_version": "1", "publication_names": SLOT})
    payloads: list[bytes] = []

    def consume(message: ReplicationMessage) -> None:
        payloads.append(message.payload)
        if message.payload.startswith(b"C"):
            cursor.send_feedback(flush_lsn=message.data_start, force=True)
            raise StopReplication

    try:
        cursor.consume_stream(consume)
    except StopReplication:
        connection.close()
    return payloads


def main(url: str) -> None:
    connection = psycopg2.connect(url)
    connection.autocommit = True
    sql = connection.cursor()
    sql.execute(f"create table {SLOT} (id int primary key, name text); create publication {SLOT} for table {SLOT}")
    control = psycopg2.connect(url, connection_factory=LogicalReplicationConnection).cursor()
    control.create_replication_slot(SLOT, output_plugin="pgoutput")
    for statement, kinds, text in [
        (f"insert into {SLOT} values (1, 'one'), (2, 'two')", b"BRIIC", b"two"),
        (f"update {SLOT} set name = 'uno' where id = 1", b"BRUC", b"uno"),
        (f"delete from {SLOT} where id = 2", b"BRDC", b"t\0\0\0\x012n"),
    ]:
        sql.execute(statement)
        payloads = read_transaction(url)
        assert bytes(payload[0] for payload in payloads) == kinds and payloads[-2].endswith(text), payloads
        sql.execute("select from pg_replication_slots where active")
        while sql.rowcount:
            time.sleep(0.02)
            sql.execute("select from pg_replication_slots where active")
    control.drop_replication_slot(SLOT)
    sql.execute(f"drop publication {SLOT}; drop table {SLOT}")


main(sys.argv[1])
