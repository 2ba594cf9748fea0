"""Get and renew the certificates of routes: `controller` says when, `issuing` how, `ledger` stores each step."""
