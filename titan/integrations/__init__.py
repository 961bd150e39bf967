"""Adapters that let other frameworks run on Titan.

Each module imports its framework, which is an optional extra, and uses only the public names of
`titan.sdk`. Nothing in the SDK imports this package, so it costs `import titan.sdk` nothing.
"""

from titan import _refuse_windows

_refuse_windows()
