# The lab: a POP in each of three regions, and two apps. web is an HTTP service from
# deploy/lab.yaml, whose containers are registered by their labels. myapp has nine
# static backends behind the default listener, and a client in each region.
#
#   docker compose up --build         # with a registry in reach, or, without:
#   task docker-build && docker-compose up --no-build
#
#   docker-compose exec pop-sa /edgeproxy status
#   docker-compose exec pop-sa /edgeproxy backend set us-node-1 --weight 5
#   docker-compose logs -f client-sa client-us client-eu     # who answers whom?
#   curl localhost:8080                                      # sa; 8081 us, 8082 eu; nc is answered, too
#   curl localhost:8000                                      # web at sa; 8001 us, 8002 eu
#   deploy/lab.sh scale us 10                                # ten containers of web in us
#   deploy/lab.sh add-pop                                    # a fourth POP; "add-pop 5": five more
#   deploy/lab.sh cut us                                     # and: heal us
#   docker-compose --profile overlay up --no-build           # and two that are joined by WireGuard
#
#   backbone 10.50.0.0/24   pop-sa .1   pop-us .2   pop-eu .3        gossip, records
#   sa       10.50.1.0/24   sa-node-1 .1  -2 .2  -3 .3  client-sa .100
#   us       10.50.2.0/24   us-node-1 .1  ...
#   eu       10.50.3.0/24   eu-node-1 .1  ...
#
# A POP stands in every network: that plays the part of the overlay between
# regions for myapp. web is reached only through the POP of its region. Clients
# stand in their own network. The secrets of the mesh and of the API
# are made by the first "up" and stay in the volume "keys"; "down -v" forgets
# them and the routing databases.
#
# Loads in docker-compose 1.29 and in Compose v2: so there is no "version".

x-image: &image
  image: ${EDGEPROXY_LAB_IMAGE:-edgeproxy:lab}
  pull_policy: never # keygen builds it

x-pop: &pop
  <<: *image
  restart: on-failure
  depends_on:
    keygen: { condition: service_completed_successfully }
  healthcheck: { test: ["CMD", "/edgeproxy", "healthcheck"], interval: 2s, timeout: 5s, retries: 20 }

x-pop-settings: &pop-settings
  EDGEPROXY_CLUSTER_KEY: "@/keys/cluster.key"
  EDGEPROXY_API_TOKEN: "@/keys/api.token"
  EDGEPROXY_API_ADDR: 0.0.0.0:8180
  EDGEPROXY_DRAIN_SECS: 5
  # The clients are elsewhere, and say where by PROXY header. Everybody else is
  # where the connection comes from.
  EDGEPROXY_PROXY_PROTOCOL: "on"
  EDGEPROXY_TRUSTED_PROXIES: ${EDGEPROXY_LAB_NET:-10.50}.1.100,${EDGEPROXY_LAB_NET:-10.50}.2.100,${EDGEPROXY_LAB_NET:-10.50}.3.100

x-backend: &backend
  <<: *image
  entrypoint: ["/mock-backend", "-tcp", "-http", "-port", "8080", "-token", "@/keys/api.token"]
  restart: on-failure
  volumes: ["keys:/keys:ro"]

x-web: &web
  <<: *image
  entrypoint: ["/mock-backend", "-port", "3000"]
  restart: on-failure
  depends_on:
    apply: { condition: service_completed_successfully }

x-web-labels: &web-labels
  edgeproxy.app: web
  edgeproxy.port: "3000"
  edgeproxy.check: http path=/health interval=1s

# Each region stands for a machine. They share one Docker engine, so each agent
# takes only the containers with its own label.
x-agent: &agent
  <<: *image
  restart: on-failure
  environment: { EDGEPROXY_API_TOKEN: "@/keys/api.token" }
  volumes: ["keys:/keys:ro", "${EDGEPROXY_LAB_SOCKET:-/var/run/docker.sock}:/var/run/docker.sock"]
  depends_on:
    apply: { condition: service_completed_successfully }

x-client: &client
  <<: *image
  restart: on-failure

services:
  keygen:
    <<: *image
    build: . # only here: parallel builds of one tag can fail. Every other service depends on this one.
    command: ["keygen", "/keys/cluster.key", "/keys/api.token"]
    network_mode: none
    volumes: ["keys:/keys"]

  pop-sa:
    <<: *pop
    environment:
      <<: *pop-settings
      EDGEPROXY_NODE_ID: pop-sa
      EDGEPROXY_REGION: sa
      EDGEPROXY_JOIN: ${EDGEPROXY_LAB_NET:-10.50}.0.2,${EDGEPROXY_LAB_NET:-10.50}.0.3
      EDGEPROXY_ADVERTISE_ADDR: ${EDGEPROXY_LAB_NET:-10.50}.0.1
    ports: ["${EDGEPROXY_LAB_ADDR:-127.0.0.1}:${EDGEPROXY_LAB_SA:-8080}:8080", "${EDGEPROXY_LAB_ADDR:-127.0.0.1}:${EDGEPROXY_LAB_SA_API:-8180}:8180", "${EDGEPROXY_LAB_ADDR:-127.0.0.1}:${EDGEPROXY_LAB_SA_WEB:-8000}:8000"]
    volumes: ["keys:/keys:ro", "sa:/data"]
    networks:
      backbone: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.0.1" }
      sa: {}
      us: {}
      eu: {}

  pop-us:
    <<: *pop
    environment:
      <<: *pop-settings
      EDGEPROXY_NODE_ID: pop-us
      EDGEPROXY_REGION: us
      EDGEPROXY_JOIN: ${EDGEPROXY_LAB_NET:-10.50}.0.1,${EDGEPROXY_LAB_NET:-10.50}.0.3
      EDGEPROXY_ADVERTISE_ADDR: ${EDGEPROXY_LAB_NET:-10.50}.0.2
    ports: ["${EDGEPROXY_LAB_ADDR:-127.0.0.1}:${EDGEPROXY_LAB_US:-8081}:8080", "${EDGEPROXY_LAB_ADDR:-127.0.0.1}:${EDGEPROXY_LAB_US_API:-8181}:8180", "${EDGEPROXY_LAB_ADDR:-127.0.0.1}:${EDGEPROXY_LAB_US_WEB:-8001}:8000"]
    volumes: ["keys:/keys:ro", "us:/data"]
    networks:
      backbone: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.0.2" }
      sa: {}
      us: {}
      eu: {}

  pop-eu:
    <<: *pop
    environment:
      <<: *pop-settings
      EDGEPROXY_NODE_ID: pop-eu
      EDGEPROXY_REGION: eu
      EDGEPROXY_JOIN: ${EDGEPROXY_LAB_NET:-10.50}.0.1,${EDGEPROXY_LAB_NET:-10.50}.0.2
      EDGEPROXY_ADVERTISE_ADDR: ${EDGEPROXY_LAB_NET:-10.50}.0.3
    ports: ["${EDGEPROXY_LAB_ADDR:-127.0.0.1}:${EDGEPROXY_LAB_EU:-8082}:8080", "${EDGEPROXY_LAB_ADDR:-127.0.0.1}:${EDGEPROXY_LAB_EU_API:-8182}:8180", "${EDGEPROXY_LAB_ADDR:-127.0.0.1}:${EDGEPROXY_LAB_EU_WEB:-8002}:8000"]
    volumes: ["keys:/keys:ro", "eu:/data"]
    networks:
      backbone: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.0.3" }
      sa: {}
      us: {}
      eu: {}

  # More POPs, as many as asked for. They know only the address of one seed. Their
  # data goes with them, so they are ephemeral: the mesh removes one that stops.
  extra:
    <<: *pop
    scale: 0
    environment:
      <<: *pop-settings
      EDGEPROXY_EPHEMERAL: "on"
      EDGEPROXY_REGION: ${EDGEPROXY_LAB_EXTRA_REGION:-us}
      EDGEPROXY_JOIN: ${EDGEPROXY_LAB_NET:-10.50}.0.1
    volumes: ["keys:/keys:ro"]
    networks: [backbone, sa, us, eu]

  apply:
    <<: *image
    command: ["apply", "/lab.yaml", "--api", "pop-sa:8180"]
    environment: { EDGEPROXY_API_TOKEN: "@/keys/api.token" }
    volumes: ["keys:/keys:ro", "./deploy/lab.yaml:/lab.yaml:ro"]
    depends_on:
      pop-sa: { condition: service_healthy }
      pop-us: { condition: service_healthy }
      pop-eu: { condition: service_healthy }
    networks: [sa]

  web-sa:
    <<: *web
    command: ["-region", "sa", "-id", "web-sa"]
    labels: { <<: *web-labels, lab.network: "${EDGEPROXY_LAB_NET:-10.50}.1" }
    networks: [sa]

  agent-sa:
    <<: *agent
    command: ["agent", "--docker", "--id", "sa", "--pop", "pop-sa:8180", "--label", "lab.network=${EDGEPROXY_LAB_NET:-10.50}.1"]
    networks: [sa]

  web-us:
    <<: *web
    command: ["-region", "us", "-id", "web-us"]
    labels: { <<: *web-labels, lab.network: "${EDGEPROXY_LAB_NET:-10.50}.2" }
    networks: [us]

  agent-us:
    <<: *agent
    command: ["agent", "--docker", "--id", "us", "--pop", "pop-us:8180", "--label", "lab.network=${EDGEPROXY_LAB_NET:-10.50}.2"]
    networks: [us]

  web-eu:
    <<: *web
    command: ["-region", "eu", "-id", "web-eu"]
    labels: { <<: *web-labels, lab.network: "${EDGEPROXY_LAB_NET:-10.50}.3" }
    networks: [eu]

  agent-eu:
    <<: *agent
    command: ["agent", "--docker", "--id", "eu", "--pop", "pop-eu:8180", "--label", "lab.network=${EDGEPROXY_LAB_NET:-10.50}.3"]
    networks: [eu]

  sa-node-1:
    <<: *backend
    command: ["-id", "sa-node-1", "-region", "sa", "-addr", "${EDGEPROXY_LAB_NET:-10.50}.1.1", "-weight", "2", "-soft", "50", "-hard", "100", "-register", "http://pop-sa:8180"]
    depends_on: { pop-sa: { condition: service_healthy } }
    healthcheck: { test: ["CMD", "/mock-backend", "-call", "${EDGEPROXY_LAB_NET:-10.50}.1.1:8080"], interval: 3s, timeout: 5s, retries: 5 }
    networks: { sa: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.1.1" } }

  sa-node-2:
    <<: *backend
    command: ["-id", "sa-node-2", "-region", "sa", "-addr", "${EDGEPROXY_LAB_NET:-10.50}.1.2", "-weight", "1", "-soft", "50", "-hard", "100", "-register", "http://pop-sa:8180"]
    depends_on: { pop-sa: { condition: service_healthy } }
    healthcheck: { test: ["CMD", "/mock-backend", "-call", "${EDGEPROXY_LAB_NET:-10.50}.1.2:8080"], interval: 3s, timeout: 5s, retries: 5 }
    networks: { sa: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.1.2" } }

  sa-node-3:
    <<: *backend
    command: ["-id", "sa-node-3", "-region", "sa", "-addr", "${EDGEPROXY_LAB_NET:-10.50}.1.3", "-weight", "1", "-soft", "50", "-hard", "100", "-register", "http://pop-sa:8180"]
    depends_on: { pop-sa: { condition: service_healthy } }
    healthcheck: { test: ["CMD", "/mock-backend", "-call", "${EDGEPROXY_LAB_NET:-10.50}.1.3:8080"], interval: 3s, timeout: 5s, retries: 5 }
    networks: { sa: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.1.3" } }

  us-node-1:
    <<: *backend
    command: ["-id", "us-node-1", "-region", "us", "-addr", "${EDGEPROXY_LAB_NET:-10.50}.2.1", "-weight", "2", "-soft", "50", "-hard", "100", "-register", "http://pop-us:8180"]
    depends_on: { pop-us: { condition: service_healthy } }
    healthcheck: { test: ["CMD", "/mock-backend", "-call", "${EDGEPROXY_LAB_NET:-10.50}.2.1:8080"], interval: 3s, timeout: 5s, retries: 5 }
    networks: { us: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.2.1" } }

  us-node-2:
    <<: *backend
    command: ["-id", "us-node-2", "-region", "us", "-addr", "${EDGEPROXY_LAB_NET:-10.50}.2.2", "-weight", "1", "-soft", "50", "-hard", "100", "-register", "http://pop-us:8180"]
    depends_on: { pop-us: { condition: service_healthy } }
    healthcheck: { test: ["CMD", "/mock-backend", "-call", "${EDGEPROXY_LAB_NET:-10.50}.2.2:8080"], interval: 3s, timeout: 5s, retries: 5 }
    networks: { us: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.2.2" } }

  us-node-3:
    <<: *backend
    command: ["-id", "us-node-3", "-region", "us", "-addr", "${EDGEPROXY_LAB_NET:-10.50}.2.3", "-weight", "1", "-soft", "50", "-hard", "100", "-register", "http://pop-us:8180"]
    depends_on: { pop-us: { condition: service_healthy } }
    healthcheck: { test: ["CMD", "/mock-backend", "-call", "${EDGEPROXY_LAB_NET:-10.50}.2.3:8080"], interval: 3s, timeout: 5s, retries: 5 }
    networks: { us: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.2.3" } }

  eu-node-1:
    <<: *backend
    command: ["-id", "eu-node-1", "-region", "eu", "-addr", "${EDGEPROXY_LAB_NET:-10.50}.3.1", "-weight", "2", "-soft", "50", "-hard", "100", "-register", "http://pop-eu:8180"]
    depends_on: { pop-eu: { condition: service_healthy } }
    healthcheck: { test: ["CMD", "/mock-backend", "-call", "${EDGEPROXY_LAB_NET:-10.50}.3.1:8080"], interval: 3s, timeout: 5s, retries: 5 }
    networks: { eu: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.3.1" } }

  eu-node-2:
    <<: *backend
    command: ["-id", "eu-node-2", "-region", "eu", "-addr", "${EDGEPROXY_LAB_NET:-10.50}.3.2", "-weight", "1", "-soft", "50", "-hard", "100", "-register", "http://pop-eu:8180"]
    depends_on: { pop-eu: { condition: service_healthy } }
    healthcheck: { test: ["CMD", "/mock-backend", "-call", "${EDGEPROXY_LAB_NET:-10.50}.3.2:8080"], interval: 3s, timeout: 5s, retries: 5 }
    networks: { eu: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.3.2" } }

  eu-node-3:
    <<: *backend
    command: ["-id", "eu-node-3", "-region", "eu", "-addr", "${EDGEPROXY_LAB_NET:-10.50}.3.3", "-weight", "1", "-soft", "50", "-hard", "100", "-register", "http://pop-eu:8180"]
    depends_on: { pop-eu: { condition: service_healthy } }
    healthcheck: { test: ["CMD", "/mock-backend", "-call", "${EDGEPROXY_LAB_NET:-10.50}.3.3:8080"], interval: 3s, timeout: 5s, retries: 5 }
    networks: { eu: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.3.3" } }

  client-sa:
    <<: *client
    entrypoint: ["/mock-backend", "-call", "pop-sa:8080", "-from", "200.160.2.3", "-every", "1s"]
    depends_on: # all of them: the first answer binds a client for ten minutes
      sa-node-1: { condition: service_healthy }
      sa-node-2: { condition: service_healthy }
      sa-node-3: { condition: service_healthy }
    networks: { sa: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.1.100" } }

  client-us:
    <<: *client
    entrypoint: ["/mock-backend", "-call", "pop-us:8080", "-from", "8.8.8.8", "-every", "1s"]
    depends_on: # all of them: the first answer binds a client for ten minutes
      us-node-1: { condition: service_healthy }
      us-node-2: { condition: service_healthy }
      us-node-3: { condition: service_healthy }
    networks: { us: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.2.100" } }

  client-eu:
    <<: *client
    entrypoint: ["/mock-backend", "-call", "pop-eu:8080", "-from", "193.99.144.80", "-every", "1s"]
    depends_on: # all of them: the first answer binds a client for ten minutes
      eu-node-1: { condition: service_healthy }
      eu-node-2: { condition: service_healthy }
      eu-node-3: { condition: service_healthy }
    networks: { eu: { ipv4_address: "${EDGEPROXY_LAB_NET:-10.50}.3.100" } }

  # The profile "overlay": a mesh of its own, two POPs that are joined by
  # WireGuard, and a backend that is reached through the tunnel alone. It shares
  # the network of wg-pop-us, whose address in the overlay follows from its name.
  wg-pop-sa:
    <<: *pop
    profiles: ["overlay"]
    cap_add: ["NET_ADMIN"]
    devices: ["/dev/net/tun"]
    sysctls: { net.ipv6.conf.all.disable_ipv6: 0 }
    environment: &wg-settings
      EDGEPROXY_CLUSTER_KEY: "@/keys/cluster.key"
      EDGEPROXY_API_TOKEN: "@/keys/api.token"
      EDGEPROXY_API_ADDR: 0.0.0.0:8180
      EDGEPROXY_DRAIN_SECS: 5
      EDGEPROXY_WG: tun
      EDGEPROXY_WG_NETWORKS: 10.99.0.0/16,fd50:ed9e::/48
      EDGEPROXY_JOIN: wg-pop-sa,wg-pop-us
      EDGEPROXY_NODE_ID: wg-pop-sa
      EDGEPROXY_REGION: sa
    volumes: ["keys:/keys:ro"]
    networks: [backbone]

  wg-pop-us:
    <<: *pop
    profiles: ["overlay"]
    cap_add: ["NET_ADMIN"]
    devices: ["/dev/net/tun"]
    sysctls: { net.ipv6.conf.all.disable_ipv6: 0 }
    environment:
      <<: *wg-settings
      EDGEPROXY_NODE_ID: wg-pop-us
      EDGEPROXY_REGION: us
    volumes: ["keys:/keys:ro"]
    networks: [backbone]

  wg-node:
    <<: *backend
    profiles: ["overlay"]
    command: ["-port", "9000", "-id", "wg-node", "-region", "us", "-addr", "10.99.0.28", "-register", "http://wg-pop-sa:8180"]
    network_mode: "service:wg-pop-us"
    depends_on: { wg-pop-us: { condition: service_healthy }, wg-pop-sa: { condition: service_healthy } }

  wg-client:
    <<: *client
    profiles: ["overlay"]
    entrypoint: ["/mock-backend", "-call", "wg-pop-sa:8080", "-every", "1s"]
    depends_on: { wg-node: { condition: service_started } }
    networks: [backbone]

networks:
  backbone:
    ipam:
      config: [{ subnet: "${EDGEPROXY_LAB_NET:-10.50}.0.0/24", ip_range: "${EDGEPROXY_LAB_NET:-10.50}.0.128/26", gateway: "${EDGEPROXY_LAB_NET:-10.50}.0.254" }]
  sa:
    ipam:
      config: [{ subnet: "${EDGEPROXY_LAB_NET:-10.50}.1.0/24", ip_range: "${EDGEPROXY_LAB_NET:-10.50}.1.128/26", gateway: "${EDGEPROXY_LAB_NET:-10.50}.1.254" }]
  us:
    ipam:
      config: [{ subnet: "${EDGEPROXY_LAB_NET:-10.50}.2.0/24", ip_range: "${EDGEPROXY_LAB_NET:-10.50}.2.128/26", gateway: "${EDGEPROXY_LAB_NET:-10.50}.2.254" }]
  eu:
    ipam:
      config: [{ subnet: "${EDGEPROXY_LAB_NET:-10.50}.3.0/24", ip_range: "${EDGEPROXY_LAB_NET:-10.50}.3.128/26", gateway: "${EDGEPROXY_LAB_NET:-10.50}.3.254" }]

volumes:
  keys:
  sa:
  us:
  eu:
