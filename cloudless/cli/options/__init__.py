"""What people type: the options that every command takes, durations, selectors, keys of backups.

Uses `identity` and `client`. Start at `values`: it says which coordinators are asked, and as whom.
"""
