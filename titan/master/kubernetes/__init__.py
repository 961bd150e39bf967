"""Provides the Kubernetes API client and builds worker Pods."""
