FROM stage-downloads AS synapse-download
RUN python -m venv /opt/venv && /opt/venv/bin/pip install -q --prefer-binary matrix-synapse psycopg2-binary

FROM stage-interpreter
RUN install-packages curl
COPY --from=synapse-download /opt/venv /opt/venv
ENV PATH=/opt/venv/bin:$PATH
COPY synapse.sh /start.sh
EXPOSE 8008 8009 8448
HEALTHCHECK --start-period=5s --interval=15s --timeout=5s CMD curl -fsS http://localhost:8008/health
ENTRYPOINT ["/start.sh"]
