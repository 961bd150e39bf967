"""Tracks workers, their attempts and volumes, and the pools that start them."""
