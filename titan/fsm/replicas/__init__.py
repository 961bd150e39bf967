"""The replicas of services, with their ports and routes. Rollouts are in `titan/fsm/services`."""
