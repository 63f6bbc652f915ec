"""`python -m tools.mark_reference` writes the table of marks in docs/reference/files.md from the declared keys."""

import re
from pathlib import Path

from ovenbird.model.records.marks import KINDS, WRITE_ID, Readers

PAGE = Path(__file__).parents[1] / "docs/reference/files.md"
HEADER = "| Key | Content | Stored in | Monitored by the agents of |\n|---|---|---|---|\n"
_PLACES = {
    Readers.ALL: "`Cluster.marks` | all hosts",
    Readers.ADDRESSED: "`Request` | the hosts that are asked",
    Readers.CONTROLLERS: "`Record` | no host",
    Readers.CENTRALS: "`Record` | central hosts",
    Readers.HOST: "`Record` | that host",
}


def with_current_table(page: str) -> str:
    """Return the page with its table of marks generated again. Raises ValueError if it has none."""
    start = page.index(HEADER) + len(HEADER)
    rows = (f"| `{one.key}{one.suffix}` | {one.content} | {_PLACES[one.readers]} |\n" for one in (*KINDS, WRITE_ID))
    return page[:start] + "".join(rows) + re.sub(r"\A(\|.*\n)*", "", page[start:])


if __name__ == "__main__":
    PAGE.write_text(with_current_table(PAGE.read_text()))
