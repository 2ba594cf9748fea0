#!/bin/bash
set -e
chown -R rabbitmq /var/lib/rabbitmq
exec gosu rabbitmq "$@"
