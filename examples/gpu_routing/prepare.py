"""Make the points to learn from: a line with noise, always the same noise."""

import json
import random

from titan.sdk import current

me = current()
chance = random.Random(7)
points = [(x / 50, 3 * x / 50 + 2 + chance.gauss(0, 0.1)) for x in range(100)]
me.client.store.set(f"gpu/{me.run}/points", json.dumps(points), ttl=3600)
