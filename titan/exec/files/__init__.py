"""The files of attempts: inputs, large values, checkpoints and artifacts. None of it decides a result."""
