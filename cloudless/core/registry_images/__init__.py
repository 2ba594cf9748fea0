"""Pin registry images to digests, so that only a deployment changes the image that a workload runs."""
