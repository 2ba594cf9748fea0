"""The leader's work for the write-ahead logs of PostgreSQL. `core.backups.wal` explains the design."""
