"""Certificates for routes: which host needs one from where (`sources`), when it is ordered (`orders`), how it is."""
