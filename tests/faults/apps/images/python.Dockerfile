# The Django example is built without a network, so its base image already contains its requirements.
FROM stage-downloads AS python-download
COPY requirements.txt /
RUN python -m venv /opt/venv && /opt/venv/bin/pip install -q -r /requirements.txt && find /opt/venv -name '*.po' -delete

FROM stage-interpreter
COPY --from=python-download /opt/venv /opt/venv
ENV PATH=/opt/venv/bin:$PATH PIP_NO_INDEX=1
