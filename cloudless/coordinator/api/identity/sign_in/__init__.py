"""The handlers for the users, sessions and single sign-on of the published console.

A one-time link is a pending session whose token is replaced in one conditional write. Each new session deletes invalid
sessions, and a restore deletes all sessions. An OIDC attempt is stored only in a cookie that the cluster key encrypts,
so any coordinator can finish it.
"""
