FROM stage-downloads AS node-red-download
RUN micromamba create -qy -p /opt/node -c conda-forge nodejs=22 \
 && PATH=/opt/node/bin:$PATH npm install --no-audit --no-fund --prefix /usr/src/node-red node-red@4 \
 && rm -rf /opt/node/include /opt/node/share /opt/node/lib/*.a

FROM stage-base
RUN useradd -u 1000 -d /usr/src/node-red node-red && install -d -o node-red /data
COPY --from=node-red-download /opt/node /opt/node
COPY --from=node-red-download /usr/src/node-red /usr/src/node-red
ENV PATH=$PATH:/opt/node/bin NODE_PATH=/usr/src/node-red/node_modules:/data/node_modules
USER node-red
WORKDIR /usr/src/node-red
EXPOSE 1880
HEALTHCHECK CMD node -e "fetch('http://127.0.0.1:1880')"
ENTRYPOINT ["node", "node_modules/node-red/red.js", "--userDir", "/data", "flows.json"]
