"""Talk to an ACME authority (RFC 8555). `session` is what others use; it imports the library when it first needs it."""
