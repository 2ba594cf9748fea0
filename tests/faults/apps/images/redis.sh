#!/bin/bash
set -e
chown -R redis .
exec gosu redis "$@" --protected-mode no
