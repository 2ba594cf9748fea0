"""The problems that visitors see: failing routes, closed ports, missing proxies and unusable certificates."""
