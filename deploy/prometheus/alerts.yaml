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

      - alert: EdgeproxyClientsFail
        expr: max by (pop, app) (edgeproxy_app_clients_failing) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Most clients of {{ $labels.app }} fail at the POP {{ $labels.pop }}
          description: '"edgeproxy status" has the most frequent reason.'

      - alert: EdgeproxyServiceUnusable
        expr: max by (app) (edgeproxy_service_unusable) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No client can use {{ $labels.app }}
          description: It has no backend in use, or every client is denied. "edgeproxy status" says which.

      - alert: EdgeproxyAppDown
        expr: max by (app) (sum by (app, instance) (edgeproxy_app_backends_up)) == 0 and max by (app) (sum by (app, instance) (edgeproxy_app_backends)) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No backend of {{ $labels.app }} takes new connections
          description: '"edgeproxy backend list" says why for each backend.'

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

      - alert: EdgeproxyPOPNotReady
        expr: edgeproxy_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The POP {{ $labels.instance }} takes no new clients
          description: '"edgeproxy status" on it says why.'

      - alert: EdgeproxyPOPAway
        expr: max(edgeproxy_members{status="failed"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} POPs of the mesh do not answer'
          description: '"edgeproxy pop list" names them. If one is gone for good: edgeproxy pop forget NAME.'

      - alert: EdgeproxyRowsLeftOut
        expr: max by (table) (edgeproxy_rows_left_out) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} rows of the table {{ $labels.table }} make no sense and are left out'
          description: '"edgeproxy check" names them.'

      - alert: EdgeproxyServiceNotServed
        expr: max by (pop, app, listen) (edgeproxy_listener_fault) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The POP {{ $labels.pop }} cannot serve {{ $labels.app }} at {{ $labels.listen }}
          description: '"edgeproxy status" says why: an address in use, or no certificate.'

      - alert: EdgeproxyCertificateEnds
        expr: >-
          (edgeproxy_certificate_not_after_timestamp_seconds - time()) / 86400 < 14
          unless edgeproxy_certificate_not_after_timestamp_seconds - time()
          > (edgeproxy_certificate_not_after_timestamp_seconds - edgeproxy_certificate_not_before_timestamp_seconds) / 4
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The certificate {{ $labels.file }} ends in {{ $value | printf "%.0f" }} days
          description: '"edgeproxy status" says why it is not renewed.'

      - alert: EdgeproxyDiskProblem
        expr: edgeproxy_disk_problem > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The POP {{ $labels.instance }} cannot store changes
          description: It serves clients by what it knows. Look at the free space, and at "edgeproxy status".

      - alert: EdgeproxyClockWrong
        expr: abs(edgeproxy_clock_offset_seconds) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The clock of {{ $labels.instance }} is {{ $value }} s beside that of the other POPs
          description: '"timedatectl" shows whether it is kept by a time server.'

      - alert: EdgeproxyPOPBehind
        expr: max by (peer) (edgeproxy_peer_lag_seconds) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The POP {{ $labels.peer }} gets changes {{ $value }} s late
          description: Look at the network to it, and at its disk.
