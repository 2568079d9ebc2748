# Apply this file with "edgeproxy apply FILE".

services:
  api:
    hard_limit: 9
    fallback: spare
    routed: true
  tcp:
    send_to: localhost:3000
  web:
    mode: tcp
    idle_timeout_secs: 90
    early_data: true
    http: "1.1"
    buffer: true
    reuse: safe
    answer_timeout_secs: 120
    routes:
      /api:
        to: api
    error_page: sorry.html

backends:
  api-1:
    app: api
    region: eu
    addr: 127.0.0.1:3002
  api-2:
    app: api
    region: eu
    addr: 127.0.0.1:3003
    hard_limit: 0
  listed:
    region: ap
    addr: 127.0.0.1:3005
    pop: lisbon
  spare:
    app: spare
    region: eu
    addr: 127.0.0.1:3004
  web-1:
    app: web
    region: eu
    addr: 127.0.0.1:3001

client_rules:

dns_records:
