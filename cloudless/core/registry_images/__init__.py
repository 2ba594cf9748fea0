"""Pin registry images to digests, so that only a deployment changes the image that a workload runs.

The pin is the template's `registry_digest`. `UpdateImage` commits the new digest, the release and the project's pull in
one transaction.
"""
