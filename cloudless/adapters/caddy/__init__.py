"""Caddy, the proxy of routes: where to get it (`find`), how it runs (`process`), and how it is told (`admin`)."""
