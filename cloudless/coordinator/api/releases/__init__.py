"""Store and restore the releases of Compose projects."""
