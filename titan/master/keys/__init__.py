"""The encryption keys that masters share, and the secrets that they protect."""
