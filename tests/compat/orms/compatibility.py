"""Makes the table of tools in docs/using/compatibility.md of what the suite printed: lines `tool`, `did` and `result`, with tabs between."""

import sys

HEAD = """| tool | version | result | exercised |
| --- | --- | --- | --- |
"""

tool, seen = ("", ""), []
print(HEAD, end="")
for line in sys.stdin:
    kind, *words = line.rstrip("\n").split("\t")
    if kind == "tool":
        tool, seen = (words[0], words[1]), []
    elif kind == "did":
        seen.append(words[0])
    else:
        print(f"| {tool[0]} | {tool[1]} | {words[0]} | {'; '.join(seen)} |")
