"""Bring the service map to agents, and know who has applied it.

::

    the state ─┬─► source ─► log ─┬─► feed, one a session ◄─► agent
               └─► secrets ───────┘     └─► progress ◄─► other coordinators

Start at `publisher`.
"""
