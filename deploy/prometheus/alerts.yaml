# Alert rules for Prometheus. Add the file to rule_files, and change what does not suit you.
groups:
  - name: edgeproxy
    rules:
      - alert: EdgeproxyNoPOPReports
        expr: absent(edgeproxy_ready)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Prometheus gets metrics from no POP
          description: All POPs are down, or Prometheus cannot read them. Its page "Targets" has the error.

      # Each POP reports the warnings of all POPs, as "edgeproxy status" prints them.
      - alert: EdgeproxyWarning
        expr: max by (id, severity, subject) (edgeproxy_warning) > 0
        for: 2m
        labels:
          severity: '{{ if eq $labels.severity "outage" }}critical{{ else if eq $labels.severity "risk" }}warning{{ else }}info{{ end }}'
        annotations:
          summary: '{{ $labels.id }}: {{ $labels.subject }}'
          description: '"edgeproxy status" has the cause and the remedy. See troubleshooting.md#{{ $labels.id }}.'

      # The second condition keeps a few errors of a quiet app from raising the alert.
      - alert: EdgeproxyHTTPErrors
        expr: >-
          sum by (app) (rate(edgeproxy_http_requests_total{class="5xx"}[5m])) / sum by (app) (rate(edgeproxy_http_requests_total[5m])) > 0.05
          and sum by (app) (increase(edgeproxy_http_requests_total{class="5xx"}[5m])) >= 10
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests to {{ $labels.app }} fail'
          description: The access log has the status and the backend of each request, and the cause if the POP made the error.

      - alert: EdgeproxyPOPBehind
        expr: max by (peer) (edgeproxy_peer_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The POP {{ $labels.peer }} gets changes {{ $value }} s late
          description: Look at the network to it, and at its disk.
