"""Find and download pinned releases of external programs."""
