"""Convert Compose names to cluster object names, which cannot contain uppercase letters or underscores."""

from __future__ import annotations

from cloudless.core.compose_labels import NAME_ANNOTATION as NAME_ANNOTATION
from cloudless.core.compose_labels import SERVICE_ANNOTATION as SERVICE_ANNOTATION
from cloudless.core.compose_labels import STOPPED_ANNOTATION as STOPPED_ANNOTATION
from cloudless.core.text.derived_names import NAME_LENGTH_MAX as NAME_LENGTH_MAX
from cloudless.core.text.derived_names import to_hashed_name as to_hashed_name
from cloudless.core.text.derived_names import to_object_name as to_object_name

PART_LENGTH_MAX = 32

UNVERIFIED_CLAIMS_ANNOTATION = "cloudless.io/compose-unverified-claims"
"""The annotation that lists the claim names that `compose convert` chose without access to a cluster."""
