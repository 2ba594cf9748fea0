FROM packages
COPY install-packages /usr/local/bin/
