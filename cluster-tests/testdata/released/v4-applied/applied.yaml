services:
  web: {website: true, mode: tcp, compress: false, error_page: sorry.html, idle_timeout_secs: 90, routes: {/api: {to: api}}}
  api: {routed: true, hard_limit: 9, fallback: spare}
  tcp: {send_to: "localhost:3000", early_data: false}
backends:
  web-1: {app: web, region: eu, addr: "127.0.0.1:3001"}
  api-1: {app: api, region: eu, addr: "127.0.0.1:3002"}
  api-2: {app: api, region: eu, addr: "127.0.0.1:3003", hard_limit: 0}
  spare: {app: spare, region: eu, addr: "127.0.0.1:3004"}
  listed: {pop: [lisbon], region: ap, addr: "127.0.0.1:3005"}
