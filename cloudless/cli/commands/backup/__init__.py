"""The `backup` commands, which back up and restore volumes. The `root` module defines the group."""
