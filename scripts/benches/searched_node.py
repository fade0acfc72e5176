"""Run `dayfly`, and search its memory for a secret whenever it gets the signal SIGUSR1.

  python searched_node.py FILE up [OPTION]...

Each search adds one line to FILE: a JSON list of the living objects that hold the secret.
"""

import json
import signal
import sys
from pathlib import Path

# Import the packages of this checkout, even if Dayfly is not installed.
sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from node.cli.main import main
from tests.fakes.holders import holders

WORD = "posted-by-mistake"
"""The secret repeats this word. The search ignores the single word, because it would find this constant."""


def search(file: Path) -> None:
    """Search all objects of this process for the secret, and add the result to `file`."""
    with file.open("a") as notes:
        notes.write(json.dumps(holders(WORD, 2 * len(WORD))) + "\n")


if __name__ == "__main__":
    signal.signal(signal.SIGUSR1, lambda _number, _frame: search(Path(sys.argv[1])))
    main(sys.argv[2:])
