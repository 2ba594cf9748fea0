"""Request a site from the proxy of a local cluster's first agent."""

from contextlib import closing
from http.client import HTTPConnection


def fetch(cluster, source="127.0.0.1", host="shop.test"):
    """Return the status and the body, or 0 and the error. `source` is the loopback address of the client."""
    agent = cluster.processes["agent-1"]
    with closing(HTTPConnection(agent.host, agent.ports["http"], timeout=60, source_address=(source, 0))) as connection:
        try:
            connection.request("GET", "/", headers={"Host": host})
            response = connection.getresponse()
            return response.status, response.read().decode()
        except OSError as error:
            return 0, str(error)
