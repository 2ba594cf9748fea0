"""Plan scheduled, manual and pre-deploy runs. Only `status` is imported by a cluster that has no runs."""
