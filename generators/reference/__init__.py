"""The generators of the pages in `docs/reference`."""
