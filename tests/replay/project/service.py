"""`service.py LEDGER THEN ACTION...` plays a cell as a service, which has no output and does not end."""

import json
import signal
import sys

from ledger import note
from program import play

ledger, then, *actions = sys.argv[1:]
note(ledger, "result", json.dumps(play(ledger, actions, then)))
signal.pause()
