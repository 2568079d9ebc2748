# Apply this file with "edgeproxy apply FILE".

services:
  closed: {}
  expired:
    listen: 127.0.86.1:8443
    mode: tls-terminate
    host: expired.example.com
    cert: acme
  hidden:
    private: true
  lasting:
    listen: 127.0.86.1:8443
    mode: tls-terminate
    host: lasting.example.com
    cert: acme
  listens-nowhere:
    listen: :443
    mode: tcp
    host: www.example.com
    alpn: h2
  myapp:
    health_check: "off"
    panic_threshold: 50
    soft: 10
    hard: 20
    mode: tcp
    affinity_ttl: 10m
    proxy_protocol: v1
    connect_timeout: 1500ms
    idle_timeout: 15m
    max_connections: 1000
    end_connections: down
  opened: {}
  router:
    stateless: true
    listen: 127.0.86.1:8082
    mode: tcp
    http: "1.1"
    replay: true
  shop:
    hard: 8
    mode: tcp
    affinity_ttl: 10m
    affinity_key: header:X-Room
    http: "1.1"
    regional_queues: true
    to: [shop=100, shop-next=0]
    match: shop-next if method POST
  site:
    website: true
    listen: 127.0.86.1:8081
    mode: tcp
    cache: true
    routes:
      /*.log:
        status: 404
      /admin:
        allow:
          - 203.0.113.0/24
        response_header:
          - 'X-Robots-Tag: noindex'
      /old:
        redirect: /new
      /v1:
        to: site
        rewrite: /api/v1
  tenants:
    replay_from: router

backends:
  closed-1:
    app: closed
    region: eu
    addr: 127.0.86.1:9
    pop: sa-83bf3af7
  deleted:
    app: myapp
    region: us
    addr: 127.0.86.1:9
    soft: 100
    hard: 0
  of-newer:
    app: myapp
    region: us
    addr: 127.0.0.1:9
    disabled: true
    soft: 10
    hard: 10
  opened-1:
    app: opened
    region: eu
    addr: 127.0.86.1:9
    pop: sa-83bf3af7
  shop-1:
    app: shop
    region: us
    addr: 127.0.86.1:8090
    pop: sa-83bf3af7
  shop-next-1:
    app: shop-next
    region: us
    addr: 127.0.86.1:8090
    pop: sa-83bf3af7
  static:
    app: myapp
    region: sa
    addr: 127.0.86.1:9
    soft: 100
    hard: 0
    country: BR
    draining: true
    health_check: "off"
    proxy_protocol: v2
    pop: newer
  tenant-1:
    app: tenants
    region: eu
    addr: localhost:9
    pop: sa-83bf3af7
  undone:
    app: ""
    region: eu
    addr: 127.0.86.1:9
    pop: sa-83bf3af7

client_rules:
  - clients: 203.0.113.0/24
    action: deny
  - clients: 203.0.113.7/32
    app: myapp
    action: allow

dns_records:
  - name: www
    type: TXT
    value: released

default_apps: [opened, without an id]
