#!/bin/bash
set -e
config=/data/gitea/conf/app.ini
mkdir -p /data/git/.ssh /data/gitea/conf /data/ssh
[ -e /data/ssh/ssh_host_ed25519_key ] || ssh-keygen -q -N '' -t ed25519 -f /data/ssh/ssh_host_ed25519_key
[ -e $config ] || cat >$config <<END
WORK_PATH = /data/gitea
[repository]
ROOT = /data/git/repositories
[server]
APP_DATA_PATH = /data/gitea
ROOT_URL = $(printenv GITEA__server__ROOT_URL)
SSH_PORT = $(printenv GITEA__server__SSH_PORT)
[database]
DB_TYPE = sqlite3
PATH = /data/gitea/gitea.db
[security]
INSTALL_LOCK = $(printenv GITEA__security__INSTALL_LOCK)
[git.config]
core.fsync = $(printenv GITEA__git_0X2E_config__core_0X2E_fsync)
[service]
DISABLE_REGISTRATION = $(printenv GITEA__service__DISABLE_REGISTRATION)
END
chown -R git:git /data/git /data/gitea
/usr/sbin/sshd -h /data/ssh/ssh_host_ed25519_key -o UsePAM=no
exec gosu git gitea web
