"""Running jobs of release 0.5.0 import this path."""

from titan.spec.moved import forward

forward(__name__, to="titan.sdk.runtime")
