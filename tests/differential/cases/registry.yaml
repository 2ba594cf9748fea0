# Each platform has its own registry on its first host. `publish VERSION NAME…` moves tags without changing the host's images.
- name: moving-tags
  files:
    registry.yaml: |
      version: 0.1
      storage: {filesystem: {rootdirectory: /srv/registry}}
      http: {addr: ":5000"}
    steps.sh: |
      start_registry() {
        docker-registry serve registry.yaml >>registry.log 2>&1 &
        echo $! >registry.pid
        until busybox wget -qO /dev/null http://127.0.0.1:5000/v2/ 2>/dev/null; do kill -0 $! || return; sleep 0.1; done
      }
      publish() {
        container=$(docker create differential/probe:1)
        image=$(docker commit --change "ENV VERSION=$1" "$container")
        shift
        for name; do docker tag "$image" "127.0.0.1:5000/$name:stable" && docker push "127.0.0.1:5000/$name:stable"; done
        docker rm "$container" && docker rmi --force "$image"
      } >>publish.log
      attempt() { if compose "$@" >>compose.log 2>&1; then echo succeeded; else echo failed; fi; }
      versions() { for service; do compose exec -T "$service" sh -c 'echo "$SERVICE $VERSION"'; done; }
  prepare: . ./steps.sh; start_registry; publish 1 always default due
  compose:
    services:
      always: {image: "${HOST:-example.com}:5000/always:stable", pull_policy: always, stop_grace_period: 0s}
      default: {image: "${HOST:-example.com}:5000/default:stable", stop_grace_period: 0s}
      due: {image: "${HOST:-example.com}:5000/due:stable", pull_policy: every_1s, stop_grace_period: 0s}
  probes:
    - at: host
      run: . ./steps.sh; publish 2 always default due; attempt up -d --pull missing; versions always
      expect: "succeeded\nalways 1"
    - keys: [pull_policy]
      at: host
      run: . ./steps.sh; attempt up -d; versions always default due
      expect: "succeeded\nalways 2\ndefault 1\ndue 2"
    - at: host
      run: |
        . ./steps.sh; attempt up -d --scale default=3 default
        for index in 1 2 3; do compose exec -T --index $index default sh -c 'echo $VERSION'; done
      expect: "succeeded\n1\n1\n1"
    - at: host
      run: . ./steps.sh; attempt pull default; publish 3 default; versions default; attempt up -d default; versions default
      expect: "succeeded\ndefault 1\nsucceeded\ndefault 2"
    - at: host
      run: . ./steps.sh; attempt up -d --pull always default; versions default
      expect: "succeeded\ndefault 3"
    # The registry is down from here on.
    - at: host
      run: |
        . ./steps.sh; [ ! -e registry.pid ] || { kill -9 "$(cat registry.pid)"; rm registry.pid; }
        attempt up -d default; attempt up -d always; versions always
      expect: "succeeded\nfailed\nalways 2"
    - at: host
      run: . ./steps.sh; attempt pull default; attempt down default; attempt up -d --pull never; versions default
      expect: "failed\nsucceeded\nsucceeded\ndefault 3"
