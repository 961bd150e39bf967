# Three masters and two workers on this machine: docker compose up -d, or podman-compose up -d.
# Only this machine reaches their ports, and whoever does may run jobs. See docs/get-started/installation.md.
name: titan

x-master: &master
  image: titan
  build: &build {context: ., dockerfile: Containerfile}
  restart: unless-stopped
  stop_grace_period: 30s
  environment: &masters
    TITAN_MASTERS: master-1:9090,master-2:9090,master-3:9090  # for `exec master-1 titan …`
  healthcheck:
    test: [CMD, python3, -c, "import urllib.request as r; r.urlopen('http://127.0.0.1:9080/readyz', timeout=5)"]
    interval: 30s
    timeout: 10s
    start_period: 30s

x-worker: &worker
  image: titan
  build: *build
  restart: unless-stopped
  stop_grace_period: 90s  # more than --drain-timeout and --stop-timeout together
  environment: *masters

services:
  master-1:
    <<: *master
    command: >-
      node --listen master-1:9090 --http 0.0.0.0:9080 --data /var/lib/titan --insecure
      --peers master-1:9090,master-2:9090,master-3:9090
    ports: ["127.0.0.1:9080:9080", "127.0.0.1:9090:9090"]
    volumes: ["master-1:/var/lib/titan"]
  master-2:
    <<: *master
    command: >-
      node --listen master-2:9090 --http 0.0.0.0:9080 --data /var/lib/titan --insecure
      --peers master-1:9090,master-2:9090,master-3:9090
    ports: ["127.0.0.1:9081:9080", "127.0.0.1:9091:9090"]
    volumes: ["master-2:/var/lib/titan"]
  master-3:
    <<: *master
    command: >-
      node --listen master-3:9090 --http 0.0.0.0:9080 --data /var/lib/titan --insecure
      --peers master-1:9090,master-2:9090,master-3:9090
    ports: ["127.0.0.1:9082:9080", "127.0.0.1:9092:9090"]
    volumes: ["master-3:/var/lib/titan"]
  worker-1:
    <<: *worker
    command: worker --data /var/lib/titan --name worker-1 --advertise worker-1 --drain-timeout 60
    volumes: ["worker-1:/var/lib/titan"]
  worker-2:
    <<: *worker
    command: worker --data /var/lib/titan --name worker-2 --advertise worker-2 --drain-timeout 60
    volumes: ["worker-2:/var/lib/titan"]

volumes: {master-1: , master-2: , master-3: , worker-1: , worker-2: }
