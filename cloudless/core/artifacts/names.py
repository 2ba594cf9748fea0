"""Validate and normalize the names of pushed images and folders."""

from __future__ import annotations

from cloudless.core.model import ArtifactKind
from cloudless.core.name_patterns import NAME_PATTERN, PLAIN_NAME, PLAIN_NAME_DESCRIPTION
from cloudless.core.tasks.image_name import find_image_name_error
from cloudless.core.tasks.image_name import normalize_image as normalize_image
from cloudless.errors import FieldViolation, InvalidSpec

IMAGE_NAME_LENGTH_MAX = 255
SHORT_DIGEST_LENGTH = 12


def parse_artifact_name(kind: ArtifactKind, namespace: str, name: str) -> str:
    """Validate an artifact name and return its canonical form. Raises InvalidSpec."""
    problems = []
    if not NAME_PATTERN.fullmatch(namespace):
        problems.append(FieldViolation("namespace", "must be 1 to 63 characters from a-z, 0-9, '-' and '.'"))
    if problem := _find_image_problem(name) if kind is ArtifactKind.IMAGE else _find_folder_problem(name):
        problems.append(FieldViolation("name", problem))
    if problems:
        raise InvalidSpec(problems)
    return normalize_image(name) if kind is ArtifactKind.IMAGE else name


def get_image_tag(image: str) -> str:
    """Return the name under which an image would have been pushed. A digest only selects one of its versions."""
    return normalize_image(image.partition("@")[0])


def shorten_digest(digest: str) -> str:
    """Shorten a digest for display."""
    return digest[:SHORT_DIGEST_LENGTH]


def _find_image_problem(name: str) -> str:
    if len(name) > IMAGE_NAME_LENGTH_MAX:
        return f"must have at most {IMAGE_NAME_LENGTH_MAX} characters"
    if "@" in name or name.startswith("sha256:"):
        return "must be a name with a tag, not a digest; tag the image with `docker tag`"
    return find_image_name_error(name)


def _find_folder_problem(name: str) -> str:
    return "" if PLAIN_NAME.fullmatch(name) else f"must be {PLAIN_NAME_DESCRIPTION}"
