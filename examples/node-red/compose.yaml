# Node-RED. Its editor has no login and can run any code, so the route accepts only your own address.
# Set DOMAIN and ALLOW_FROM, an IP address or a CIDR range, in .env.
services:
  node-red:
    image: nodered/node-red:4.1
    restart: unless-stopped
    volumes: ["data:/data"]
    x-cloudless:
      ingress: [{host: "${DOMAIN:?}", port: 1880, allowFrom: ["${ALLOW_FROM:?}"]}]
volumes:
  data:
