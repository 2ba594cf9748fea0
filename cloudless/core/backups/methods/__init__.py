"""Select the backup method of a volume, and prepare the volume for it."""
