"""Read, write, encrypt and store backup files.

`file_format` reads and writes a backup file, and `storage_targets` stores it in a directory or an S3 bucket. The backup
manifest is defined in `core.backups.state`.
"""
