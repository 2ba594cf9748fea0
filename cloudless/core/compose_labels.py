"""The label and annotation by which the cluster recognises the workloads of Compose projects."""

PROJECT_LABEL = "cloudless.io/compose-project"
"""Marks every workload of a Compose project. Its value is the namespace."""
ONE_OFF_ANNOTATION = "cloudless.io/compose-one-off"
"""Marks the workload of a `compose run`."""
