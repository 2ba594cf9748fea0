FROM stage-interpreter
RUN install-packages python3-venv
COPY micromamba /usr/local/bin/
COPY ca-certificates.crt /
ENV PIP_CERT=/ca-certificates.crt NODE_EXTRA_CA_CERTS=/ca-certificates.crt MAMBA_SSL_VERIFY=/ca-certificates.crt
