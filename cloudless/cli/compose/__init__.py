"""The terminal side of the `compose` commands: prompts, signals and output."""
