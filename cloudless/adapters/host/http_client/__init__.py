"""HTTP requests to servers such as Docker, Caddy and etcd. Start with `single_request`."""
