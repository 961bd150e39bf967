"""Running jobs of release 0.4.0 import this path on first use."""

from titan.spec.moved import forward_frozen

forward_frozen(__name__)
