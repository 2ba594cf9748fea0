"""The generators of committed code and reference pages. They are not part of the wheel."""
