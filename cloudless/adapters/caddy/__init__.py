"""Caddy, the proxy of routes: where to get it (`find`), and how it is run and reloaded (`server`)."""
