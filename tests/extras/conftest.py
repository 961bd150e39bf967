from tests.fsm.conftest import machine

__all__ = ["machine"]
