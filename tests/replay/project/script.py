"""`script.py LEDGER THEN ACTION...` plays a cell as a script."""

import sys

from program import play

from titan.sdk import current

ledger, then, *actions = sys.argv[1:]
current().set_output(play(ledger, actions, then))
