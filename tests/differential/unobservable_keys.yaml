# The keys that `--explain` can report as honoured, but that no case can observe, and the reasons.

- reason: The only honoured value is the default, which has no effect in Docker either.
  keys:
    - cpu_period
    - deploy.endpoint_mode
    - deploy.restart_policy.max_attempts
    - deploy.update_config.max_failure_ratio
    - isolation
    - logging.driver
    - oom_kill_disable
    - runtime
    - /networks.driver
    - /networks.enable_ipv4
    - /networks.enable_ipv6
    - /networks.ipam.driver

- reason: The key only documents a port, and has no effect in Docker either.
  keys: [expose, ports.app_protocol, ports.name]

- reason: Docker Compose ignores or rejects the key. cloudless implements it as Swarm does, and its own tests check it.
  keys:
    - deploy.labels
    - deploy.mode
    - deploy.placement.constraints
    - deploy.placement.max_replicas_per_node
    - deploy.placement.preferences.spread
    - deploy.resources.reservations.cpus
    - deploy.update_config.delay
    - deploy.update_config.failure_action
    - deploy.update_config.monitor
    - deploy.update_config.order
    - deploy.update_config.parallelism
    - /configs.external
    - /configs.name
    - /secrets.external
    - /secrets.name

- reason: The key is honoured only for an external secret or config, which Docker Compose rejects.
  keys: [configs.source, secrets.source]

- reason: Docker Compose ignores extension keys.
  keys: [x-cloudless]

- reason: The effect is that `up` fails, so there is no container to observe.
  keys: [depends_on.required, volumes.bind.create_host_path]

- reason: Docker cannot start a privileged container on the CI machines, where root lacks CAP_SYS_RESOURCE.
  keys: [privileged]

- reason: The test hosts have no GPU.
  keys: [deploy.resources.reservations.devices.capabilities, gpus.capabilities]

- reason: The test hosts have no SELinux.
  keys: [volumes.bind.selinux]

- reason: The test hosts have a single CPU architecture.
  keys: [platform, build.platforms]

- reason: The key is passed to `docker build`, and no case builds from a registry.
  keys: [build.pull, build.cache_from]

- reason: The test hosts have no volume plugin, and the driver `local` is the default.
  keys: [/volumes.driver]

- reason: The key needs Docker 26 or newer, and the test hosts run the Docker of Debian 12.
  keys: [volumes.volume.subpath]

- reason: Docker Compose supports the key only with Buildx. Debian 12 has no Buildx, and Compose rejects conda-forge's.
  keys:
    - build.additional_contexts
    - build.cache_to
    - build.dockerfile_inline
    - build.entitlements
    - build.secrets.source
    - build.secrets.target
    - build.shm_size
    - build.ssh

- reason: Docker Compose has no equivalent. The site scorecard checks the effect.
  keys:
    - /x-cloudless.safeReleases
- reason: These keys only decide whether a command is refused, which the tests of the safeguards check.
  keys:
    - /x-cloudless.cluster
    - /x-cloudless.confirmRisks
