"""Pure logic for discovering the addresses of coordinators.

`seeds` parses the configured addresses, `seed_responses` classifies the coordinators that respond, and `address_cache`
maintains the addresses that the cluster reports. `cloudless.adapters.seeds` resolves names. This package does not
depend on other `core` packages. Start reading at `seeds`.
"""
