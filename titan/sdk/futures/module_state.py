"""The pickles and cache keys of calls in editions 1 and 2 name this path."""

from titan.spec.moved import forward_frozen

forward_frozen(__name__)
