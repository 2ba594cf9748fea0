"""Send registry credentials to agents. Each agent receives only the logins that it needs to pull the images for its
tasks and standbys.
"""

from __future__ import annotations

from loguru import logger

from cloudless.coordinator.agents.agent_session import AgentSession
from cloudless.coordinator.agents.secrets import DecryptSecret
from cloudless.core.registry_logins import StoredLogin, encryption_label, find_logins_of_node
from cloudless.core.state import View
from cloudless.errors import CloudlessError
from cloudless.rpc.v1 import agent_pb2 as pb


def build_registry_credentials(
    view: View, session: AgentSession, decrypt_secret: DecryptSecret | None
) -> pb.RegistryCredentials | None:
    """Build the message with the registry credentials for a node's tasks. Return None if the agent needs no update.

    The function does not await, so the result reflects a single store revision.
    """
    if decrypt_secret is None or not session.primary:
        return None
    if not (session.logins_due or session.complete_due or session.changed):
        return None
    needed = find_logins_of_node(view, session.node_id, session.downloads)
    password_ids = {ref: stored.record.password.id for ref, stored in needed.items()}
    session.logins_due = False
    if password_ids == session.sent_logins:
        return None
    try:
        logins = [build_login_message(*ref, stored, decrypt_secret) for ref, stored in needed.items()]
    except CloudlessError as error:  # the cluster key has not arrived yet; the agent keeps its current logins
        logger.debug("cannot send registry credentials to node {node} yet: {}", error, node=session.node_id)
        session.logins_due = True
        return None
    session.sent_logins = password_ids
    return pb.RegistryCredentials(logins=logins)


def build_login_message(
    namespace: str, registry: str, stored: StoredLogin, decrypt_secret: DecryptSecret
) -> pb.RegistryCredentials.Login:
    login = stored.record
    return pb.RegistryCredentials.Login(
        namespace=namespace,
        registry=registry,
        username=login.username,
        password=decrypt_secret(login.password, encryption_label(login)).decode(),
        helper=login.helper,
        shared=not login.namespace,
    )
