"""The command line: one file per noun, each imported only when its command is used.

Start at `main.py`. The folders hold the commands by topic, and the files beside them what commands share.
Nothing here knows how masters or workers work; it starts them and asks them.
"""

from titan import _refuse_windows

_refuse_windows(SystemExit)
