# A single image for the coordinator (`cloudless coordinator run`), the agent (`cloudless agent run`) and the CLI.
#
# Build the image with scripts/image. The script first prepares the wheels (build/wheels), etcd (build/etcd) and
# restic (build/restic), which a plain `docker build` would be missing.
#
# BASE_IMAGE     a Debian image with the Python version that the wheels were built for (3.13 in trixie)
# EXTRAS         optional package extras, such as s3 for storing backups in a bucket
ARG BASE_IMAGE=debian:trixie-slim

FROM ${BASE_IMAGE} AS runtime
ENV LANG=C.UTF-8 PYTHONUNBUFFERED=1
# A base image that was created by scripts/image already contains these packages.
RUN dpkg --status ca-certificates openssh-client python3 tini >/dev/null 2>&1 \
 || { apt-get update -qq \
   && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
      ca-certificates openssh-client python3 tini >/dev/null \
   && apt-get clean && rm -rf /var/lib/apt/lists/* /var/cache/debconf/* /var/log/apt /var/log/dpkg.log; }

FROM runtime AS build
COPY build/wheels /wheels
ARG EXTRAS=
# Install only from the wheel directory, without a package index. pip itself also runs from a wheel in that directory.
RUN python3 -m venv --without-pip /opt/cloudless \
 && PYTHONPATH=$(echo /wheels/pip-*.whl) /opt/cloudless/bin/python -m pip install --quiet --no-compile --no-index \
    --find-links /wheels --root-user-action=ignore "cloudless[${EXTRAS}]" \
 && /opt/cloudless/bin/python -m compileall -q -j 0 /opt/cloudless/lib

FROM runtime
ARG VERSION=unknown
ARG REVISION=unknown
LABEL org.opencontainers.image.title="cloudless" \
      org.opencontainers.image.description="Small-cluster coordinator and agent, with etcd inside" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
# The user and group IDs are fixed so that volumes stay usable across image versions. The mount points are created here
# because a new volume inherits the owner of its mount point.
RUN groupadd --gid 10001 cloudless \
 && useradd --uid 10001 --gid 10001 --home-dir /var/lib/cloudless --no-create-home --shell /usr/sbin/nologin cloudless \
 && install -d -o 10001 -g 10001 -m 0700 /var/lib/cloudless /founding /tokens /admin \
 && install -d -o 10001 -g 10001 -m 0755 /monitor-token \
 && install -d -o nobody -g nogroup -m 0700 /monitor \
 && install -d -m 0700 /var/lib/cloudless-agent \
 && ln -s /opt/cloudless/bin/cloudless /usr/local/bin/cloudless
COPY --from=build /opt/cloudless /opt/cloudless
COPY build/etcd build/restic compose/image /usr/local/bin/
# Run the etcd version check inside the image, where this etcd binary has to work.
RUN CLOUDLESS_ETCD_BIN=/usr/local/bin/etcd /opt/cloudless/bin/python -m cloudless.etcd && cloudless version
# A restic binary from PATH may depend on libraries of the build host.
RUN [ ! -e /usr/local/bin/restic ] || restic version
ENV CLOUDLESS_ETCD_BIN=/usr/local/bin/etcd
USER 10001:10001
# Coordinator ports, in order: gRPC, HTTP, metrics, enrollment and etcd peer traffic. Agents use port 8090 for gRPC and
# port 9092 for metrics.
EXPOSE 8080 8081 9090 8070 3000
HEALTHCHECK --interval=5s --timeout=5s --start-period=90s --retries=3 CMD ["cloudless-probe"]
ENTRYPOINT ["tini", "--", "cloudless"]
CMD ["--help"]
