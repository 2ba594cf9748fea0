# The Django example is built without a network, so its base image already contains its requirements.
FROM stage-downloads AS python-download
COPY requirements.txt /
RUN micromamba create -qy -p /opt/python -c conda-forge python=3.15 pip \
 && /opt/python/bin/pip install -q -r /requirements.txt && find /opt/python -name '*.po' -delete

FROM stage-base
COPY --from=python-download /opt/python /opt/python
ENV PATH=/opt/python/bin:$PATH PIP_NO_INDEX=1
