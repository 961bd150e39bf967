"""Running jobs of release 0.4.0 import this name when they exit."""

import re

WRITE_MODE = re.compile("[awx][bt]?")
