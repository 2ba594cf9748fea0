"""The public classes of the client library.

Each subject module contains a collection and its result types. A collection method converts its arguments, calls
`client.operations` inside `Session.operation`, and converts the result to frozen dataclasses. `exports` lists the
public names. After you change a public signature or docstring, run `scripts/client-api`.

`scripts/client-api` generates the asyncio classes, which run the blocking methods in threads. Each operation therefore
has one implementation.
"""
