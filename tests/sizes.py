"""Tests of endurance are as small as their point allows in CI, and full size in `make fuzz`."""

import os

LONG = os.environ.get("TITAN_LONG") == "1"
