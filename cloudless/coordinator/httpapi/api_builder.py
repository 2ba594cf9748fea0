"""Construct a coordinator's HTTP API from its settings, services and authorizer."""

from __future__ import annotations

import socket
from collections.abc import Callable, Mapping
from functools import partial

from google.protobuf.descriptor import ServiceDescriptor

from cloudless.adapters.grpc.server import Observe, RpcAuthorizer
from cloudless.coordinator.api.identity.sign_in.browser import BrowserSignIn
from cloudless.coordinator.httpapi.allowed_origins import OriginPolicy, host_of
from cloudless.coordinator.httpapi.api import HttpApi, Resolve
from cloudless.coordinator.httpapi.health import PAGES
from cloudless.coordinator.httpapi.openapi import build_document
from cloudless.coordinator.httpapi.public_gateway import PublicGateway
from cloudless.coordinator.httpapi.routes import Router, build_routes
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.settings import CoordinatorSettings


def build_api(
    settings: CoordinatorSettings,
    services: Mapping[str, ServiceDescriptor],
    resolve: Resolve,
    authorizer: RpcAuthorizer,
    observe: Observe,
    find_revision: Callable[[], int],
    get_sign_in: Callable[[], BrowserSignIn] | None = None,
) -> HttpApi:
    """Create the HttpApi that exposes the given gRPC services over HTTP. `resolve` looks up a handler by its service's
    key in `services` and its method name.
    """
    routes = build_routes(services)
    addresses = (settings.bind_address, settings.advertise_address, settings.http_address)
    own_hosts = [split_address(address)[0] for address in addresses if address]
    own_hosts.append(socket.gethostname())
    own_hosts += [host_of(origin) for origin in settings.http_cors_origins]
    return HttpApi(
        settings.node_id,
        Router(routes),
        resolve,
        authorizer,
        partial(build_document, routes),
        observe=observe,
        origins=OriginPolicy(settings.http_cors_origins, own_hosts),
        pages=PAGES,
        find_revision=find_revision,
        build_gateway=partial(PublicGateway, get_sign_in) if get_sign_in else None,
    )
