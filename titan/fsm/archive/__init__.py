"""Moves finished runs from the state into history segments, and back."""
