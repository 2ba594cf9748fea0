FROM stage-downloads AS gitea-download
RUN micromamba create -qy -p /opt/gitea -c conda-forge --no-deps gitea=1.25

FROM stage-base
RUN useradd -u 1000 -d /data/git -s /bin/bash -p '*' git && install-packages git openssh-server \
 && rm -rf /etc/ssh/ssh_host_* /usr/share/perl /usr/lib/*/perl && mkdir -p /run/sshd
COPY --from=gitea-download /opt/gitea/bin/gitea /usr/local/bin/
ENV USER=git GITEA_CUSTOM=/data/gitea
COPY gitea.sh /usr/bin/entrypoint
VOLUME /data
EXPOSE 22 3000
ENTRYPOINT ["/usr/bin/entrypoint"]
