"""What psql's TAB offers: completion.py PSQL [arguments of psql]. Prints each beginning and what was offered after it."""
import os
import pty
import re
import sys
import tempfile

BEGINNINGS = [
    "SELECT * FROM ", "SELECT * FROM app.", "SELECT * FROM app.customers WHERE ", "INSERT INTO ", "INSERT INTO app.",
    "UPDATE app.customers SET ", "DROP TABLE ", "DROP TABLE app.", "DROP INDEX app.", "ALTER TABLE app.customers ",
    "ALTER TABLE app.customers ALTER COLUMN ", "ALTER TABLE app.customers DROP CONSTRAINT ", "CREATE INDEX ON ",
    "CREATE INDEX ON app.customers (", "GRANT SELECT ON ", "GRANT SELECT ON app.customers TO ", "\\d ", "\\d app.", "\\dn ",
    "\\du ", "\\df app.", "\\sf app.", "SET work_", "SHOW server_v", "SET search_path TO ", "CREATE TABLE x (id tex", "DROP SCHEMA ",
    "COMMENT ON TABLE app.", "TRUNCATE app.", "ANALYZE app.", "DROP ROLE ", "REFRESH MATERIALIZED VIEW app.",
    "DROP FUNCTION app.", "DROP FUNCTION app.add(", "DROP TRIGGER ", "DROP TRIGGER orders_touch ON app.", "DROP POLICY ",
    "ALTER TYPE app.", "ALTER TYPE app.mood RENAME VALUE ", "SET TIMEZONE TO 'Europe/Ber", "ALTER DOMAIN app.", "ALTER SEQUENCE app.",
    "DROP EXTENSION ", "DROP STATISTICS app.", "ALTER TABLE app.events ATTACH PARTITION ", "CALL app.",
]

PROMPT = b"ready> "


def read_until(terminal, wanted):
    seen = b""
    while wanted not in seen:
        seen += os.read(terminal, 65_536)
    return seen


def offered(seen, beginning):
    text = re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", seen.decode()).replace("\r", "").replace("\x07", "")
    words = text.replace("\x08", "").replace(PROMPT.decode(), " ").replace(beginning, " ").split()
    return " ".join(sorted(set(words) - {"\\"}))


def main():
    with tempfile.NamedTemporaryFile("w", suffix=".inputrc") as settings:
        settings.write("set show-all-if-ambiguous on\nset completion-query-items 0\nset page-completions off\n"
                       "set enable-bracketed-paste off\nset bell-style none\nset horizontal-scroll-mode on\n")
        settings.flush()
        process, terminal = pty.fork()
        if process == 0:
            os.environ.update(TERM="dumb", INPUTRC=settings.name, COLUMNS="2000", PSQL_HISTORY="/dev/null")
            os.execvp(sys.argv[1], [sys.argv[1], "-X", "-v", "PROMPT1=" + PROMPT.decode(), *sys.argv[2:]])
        os.write(terminal, b"\\echo be''gin\n")
        read_until(terminal, b"begin\r\n" + PROMPT)
        for number, beginning in enumerate(BEGINNINGS):
            # The line is thrown away, and an answer tells that nothing more comes of the TAB.
            os.write(terminal, beginning.encode() + b"\t\x01\x0b" + f"\\echo e''nd{number}\n".encode())
            seen = read_until(terminal, f"end{number}\r\n".encode() + PROMPT)
            print(f"== {beginning}\n{offered(seen.split(b'echo e')[0], beginning)}")
        os.write(terminal, b"\\q\n")
        os.waitpid(process, 0)


main()
