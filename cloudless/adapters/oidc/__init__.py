"""The client of an OpenID Connect (OIDC) provider."""
