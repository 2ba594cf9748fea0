"""The proxy of this node: `proxy` follows the service map, `supervisor` keeps a Caddy that serves it."""
