"""Deploys services: rollouts, scaling, restarts and rollbacks."""
