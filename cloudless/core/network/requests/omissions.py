"""The reasons why the result of a query may lack requests. See `RequestOmission` in `request_log.proto`."""

UNREACHABLE = "unreachable"
NON_PROXY_UNREACHABLE = "non-proxy-unreachable"
NODE_LOG_OFF = "node-log-off"
ROUTE_LOG_OFF = "route-log-off"
GAP = "gap"
