FROM stage-base
RUN install-packages python3 python-is-python3 libpq5
