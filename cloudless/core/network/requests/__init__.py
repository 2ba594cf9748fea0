"""The requests that the proxies have logged, and the queries for them."""
