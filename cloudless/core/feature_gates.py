"""The feature level of each feature that the latest release lacks. `core.versions` explains feature levels.

Manifest fields are not listed here, because their declarations have a `since` release. A gate is deleted as soon as its
level is the oldest supported one.
"""

SAFE_DEFAULTS = "0.15"
"""Records include the intent behind a choice that is unsafe by default, such as a port that is open to everyone."""
