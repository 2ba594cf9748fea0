# Gitea with SQLite, and Git over SSH on port 2222. Set DOMAIN in .env. After `cloudless up`, create your account:
#
#   cloudless compose exec -u git gitea gitea admin user create --admin --username NAME --email EMAIL --random-password
services:
  gitea:
    image: gitea/gitea:1.25
    restart: unless-stopped
    environment:
      GITEA__server__ROOT_URL: https://${DOMAIN:?}/
      GITEA__server__SSH_PORT: "2222"
      GITEA__security__INSTALL_LOCK: "true"
      GITEA__service__DISABLE_REGISTRATION: "true"
      # By default, Git does not flush every push to disk, so a power cut can damage a repository.
      GITEA__git_0X2E_config__core_0X2E_fsync: all
    ports: ["2222:22"]
    volumes: ["data:/data"]
    x-cloudless:
      ingress: [{host: "${DOMAIN:?}", port: 3000}]
volumes:
  data:
