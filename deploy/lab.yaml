# The set-up of the lab of docker-compose.yaml. Each "up" applies it.
# The backends of web are containers, which the agents register by their labels.
default_apps: [myapp] # at port 8080

services:
  web:
    listen: :8000
    mode: tcp
    http: "1.1"
    affinity_ttl: 0
