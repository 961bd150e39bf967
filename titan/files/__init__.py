"""Local files, as clients, masters and workers all handle them: file sets, digests and text."""
