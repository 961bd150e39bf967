"""What editions 1 and 2 infer about steps. The SDK enters through `history` and `steps`."""
