"""pandas through SQLAlchemy and through ADBC, and ADBC's bulk ingestion and metadata."""

from importlib.metadata import version

import pandas
import pyarrow
import sqlalchemy
from adbc_driver_postgresql import dbapi

from script import URL, print_version

ROWS = 1000

print_version(f"{pandas.__version__}, {version('adbc-driver-postgresql')}")
frame = pandas.DataFrame(
    {
        "id": range(ROWS),
        "price": [number / 4 for number in range(ROWS)],
        "name": [f"naïve '{number}'" for number in range(ROWS)],
        "is_even": [number % 2 == 0 for number in range(ROWS)],
        "sold_at": pandas.date_range("2020-01-01", periods=ROWS, freq="h", unit="us"),
    }
)
engine = sqlalchemy.create_engine(URL.replace("postgresql:", "postgresql+psycopg:"))
with dbapi.connect(URL) as adbc:
    for name, connection in (("by_sqlalchemy", engine), ("by_adbc", adbc)):
        frame.head().to_sql(name, connection, index=False)
        frame.to_sql(name, connection, index=False, if_exists="replace")
        read = pandas.read_sql_table(name, connection).sort_values("id", ignore_index=True)
        pandas.testing.assert_frame_equal(read, frame)

    table = pyarrow.table({"id": range(ROWS), "tags": [["a", "b"]] * ROWS})
    with adbc.cursor() as cursor:
        assert cursor.adbc_ingest("ingested", table) == ROWS
        cursor.execute("select * from ingested order by id")
        assert cursor.fetch_arrow_table().to_pylist() == table.to_pylist()
    adbc.commit()

    assert adbc.adbc_get_table_schema("ingested").names == ["id", "tags"]
    catalogs = adbc.adbc_get_objects(db_schema_filter="public").read_all().to_pylist()
    schemas = [schema for catalog in catalogs for schema in catalog["catalog_db_schemas"] or []]
    names = {one["table_name"] for schema in schemas for one in schema["db_schema_tables"]}
    assert names == {"by_sqlalchemy", "by_adbc", "ingested"}, names
