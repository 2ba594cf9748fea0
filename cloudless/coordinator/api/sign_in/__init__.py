"""The handlers for the users, sessions and single sign-on of the published console."""
