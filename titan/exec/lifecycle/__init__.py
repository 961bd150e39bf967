"""An attempt on its worker, from its first resource to its result: see `titan/exec/DESIGN.md`."""
