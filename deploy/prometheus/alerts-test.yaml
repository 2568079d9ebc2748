# Unit tests of alerts.yaml: promtool test rules alerts-test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: nothing is wrong
    interval: 1m
    input_series:
      - { series: 'edgeproxy_app_backends{app="web",region="eu",instance="a"}', values: '2x120' }
      - { series: 'edgeproxy_app_backends_up{app="web",region="eu",instance="a"}', values: '2x120' }
      - { series: 'edgeproxy_app_backends{app="old",region="eu",instance="a"}', values: '0x120' }
      - { series: 'edgeproxy_app_backends_up{app="old",region="eu",instance="a"}', values: '0x120' }
      - { series: 'edgeproxy_ready{instance="a"}', values: '1x120' }
      - { series: 'edgeproxy_members{instance="a",status="failed"}', values: '0x120' }
      - { series: 'edgeproxy_rows_left_out{instance="a",table="backends"}', values: '0x120' }
      - { series: 'edgeproxy_certificate_not_after_timestamp_seconds{instance="a",file="x"}', values: '8640000x120' }
      - { series: 'edgeproxy_certificate_not_after_timestamp_seconds{instance="a",file="acme for.one.day"}', values: '86400x120' }
      - { series: 'edgeproxy_certificate_not_before_timestamp_seconds{instance="a",file="acme for.one.day"}', values: '0x120' }
      - { series: 'edgeproxy_disk_problem{instance="a"}', values: '0x120' }
      - { series: 'edgeproxy_clock_offset_seconds{instance="a"}', values: '-0.01x120' }
      - { series: 'edgeproxy_peer_lag_seconds{instance="a",peer="b"}', values: '0x120' }
      - { series: 'edgeproxy_http_requests_total{app="web",class="2xx",instance="a"}', values: '0+1000x120' }
      - { series: 'edgeproxy_http_requests_total{app="web",class="4xx",instance="a"}', values: '0+500x120' }
      - { series: 'edgeproxy_http_requests_total{app="web",class="5xx",instance="a"}', values: '0+20x120' }
      - { series: 'edgeproxy_http_requests_total{app="quiet",class="2xx",instance="a"}', values: '0+1x120' }
      - { series: 'edgeproxy_http_requests_total{app="quiet",class="5xx",instance="a"}', values: '0+1x120' }
      - { series: 'edgeproxy_http_requests_total{app="unused",class="5xx",instance="a"}', values: '0+0x120' }
      - { series: 'edgeproxy_service_unusable{app="web",instance="a"}', values: '0x120' }
    alert_rule_test:
      - { eval_time: 2h, alertname: EdgeproxyNoPOPReports }
      - { eval_time: 2h, alertname: EdgeproxyClientsFail }
      - { eval_time: 2h, alertname: EdgeproxyServiceUnusable }
      - { eval_time: 2h, alertname: EdgeproxyAppDown }
      - { eval_time: 2h, alertname: EdgeproxyHTTPErrors }
      - { eval_time: 2h, alertname: EdgeproxyPOPNotReady }
      - { eval_time: 2h, alertname: EdgeproxyPOPAway }
      - { eval_time: 2h, alertname: EdgeproxyRowsLeftOut }
      - { eval_time: 2h, alertname: EdgeproxyServiceNotServed }
      - { eval_time: 2h, alertname: EdgeproxyCertificateEnds }
      - { eval_time: 2h, alertname: EdgeproxyDiskProblem }
      - { eval_time: 2h, alertname: EdgeproxyClockWrong }
      - { eval_time: 2h, alertname: EdgeproxyPOPBehind }

  - name: backends and then all POPs vanish
    interval: 1m
    input_series:
      - { series: 'edgeproxy_ready{instance="a"}', values: '1x20 stale' }
      - { series: 'edgeproxy_service_unusable{app="web",instance="a"}', values: '0x9 1x10 stale' }
      - { series: 'edgeproxy_app_clients_failing{pop="b",app="web",reason="connect_failed",instance="a"}', values: '_x10 1x1 stale' }
      - { series: 'edgeproxy_app_clients_failing{pop="b",app="web",reason="no_backend",instance="a"}', values: '_x12 1x8 stale' }
    alert_rule_test:
      - eval_time: 13m
        alertname: EdgeproxyClientsFail
        exp_alerts:
          - exp_labels: { severity: critical, pop: b, app: web }
            exp_annotations:
              summary: Most clients of web fail at the POP b
              description: '"edgeproxy status" has the most frequent reason.'
      - eval_time: 13m
        alertname: EdgeproxyServiceUnusable
        exp_alerts:
          - exp_labels: { severity: critical, app: web }
            exp_annotations:
              summary: No client can use web
              description: It has no backend in use, or every client is denied. "edgeproxy status" says which.
      - eval_time: 24m
        alertname: EdgeproxyNoPOPReports
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: Prometheus gets metrics from no POP
              description: All POPs are down, or Prometheus cannot read them. Its page "Targets" has the error.

  - name: everything is wrong
    interval: 1m
    input_series:
      - { series: 'edgeproxy_app_backends{app="web",region="eu",instance="a"}', values: '2x120' }
      - { series: 'edgeproxy_app_backends_up{app="web",region="eu",instance="a"}', values: '0x120' }
      - { series: 'edgeproxy_app_backends{app="half",region="eu",instance="a"}', values: '2x120' }
      - { series: 'edgeproxy_app_backends_up{app="half",region="eu",instance="a"}', values: '0x120' }
      - { series: 'edgeproxy_app_backends{app="half",region="us",instance="a"}', values: '1x120' }
      - { series: 'edgeproxy_app_backends_up{app="half",region="us",instance="a"}', values: '1x120' }
      - { series: 'edgeproxy_ready{instance="a"}', values: '0x120' }
      - { series: 'edgeproxy_members{instance="a",status="failed"}', values: '2x120' }
      - { series: 'edgeproxy_rows_left_out{instance="a",table="backends"}', values: '3x120' }
      - { series: 'edgeproxy_listener_fault{instance="a",pop="b",app="web",listen=":443"}', values: '1x120' }
      - { series: 'edgeproxy_certificate_not_after_timestamp_seconds{instance="a",file="x"}', values: '871200x120' }
      - { series: 'edgeproxy_disk_problem{instance="a"}', values: '1x120' }
      - { series: 'edgeproxy_clock_offset_seconds{instance="a"}', values: '-2x120' }
      - { series: 'edgeproxy_peer_lag_seconds{instance="a",peer="b"}', values: '90x120' }
      - { series: 'edgeproxy_http_requests_total{app="web",class="2xx",instance="a"}', values: '0+90x120' }
      - { series: 'edgeproxy_http_requests_total{app="web",class="5xx",instance="a"}', values: '0+10x120' }
    alert_rule_test:
      - eval_time: 2h
        alertname: EdgeproxyHTTPErrors
        exp_alerts:
          - exp_labels: { severity: critical, app: web }
            exp_annotations:
              summary: 10% of the requests to web fail
              description: The access log has the status and the backend of each request, and the cause if the POP made the error.
      - eval_time: 2h
        alertname: EdgeproxyAppDown
        exp_alerts:
          - exp_labels: { severity: critical, app: web }
            exp_annotations:
              summary: No backend of web takes new connections
              description: '"edgeproxy backend list" says why for each backend.'
      - eval_time: 2h
        alertname: EdgeproxyPOPNotReady
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: The POP a takes no new clients
              description: '"edgeproxy status" on it says why.'
      - eval_time: 2h
        alertname: EdgeproxyPOPAway
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: 2 POPs of the mesh do not answer
              description: '"edgeproxy pop list" names them. If one is gone for good: edgeproxy pop forget NAME.'
      - eval_time: 2h
        alertname: EdgeproxyRowsLeftOut
        exp_alerts:
          - exp_labels: { severity: warning, table: backends }
            exp_annotations:
              summary: 3 rows of the table backends make no sense and are left out
              description: '"edgeproxy check" names them.'
      - eval_time: 2h
        alertname: EdgeproxyServiceNotServed
        exp_alerts:
          - exp_labels: { severity: warning, pop: b, app: web, listen: ':443' }
            exp_annotations:
              summary: The POP b cannot serve web at :443
              description: '"edgeproxy status" says why: an address in use, or no certificate.'
      - eval_time: 2h
        alertname: EdgeproxyCertificateEnds
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, file: x }
            exp_annotations:
              summary: The certificate x ends in 10 days
              description: '"edgeproxy status" says why it is not renewed.'
      - eval_time: 2h
        alertname: EdgeproxyDiskProblem
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: The POP a cannot store changes
              description: It serves clients by what it knows. Look at the free space, and at "edgeproxy status".
      - eval_time: 2h
        alertname: EdgeproxyClockWrong
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: The clock of a is 2 s beside that of the other POPs
              description: '"timedatectl" shows whether it is kept by a time server.'
      - eval_time: 2h
        alertname: EdgeproxyPOPBehind
        exp_alerts:
          - exp_labels: { severity: warning, peer: b }
            exp_annotations:
              summary: The POP b gets changes 90 s late
              description: Look at the network to it, and at its disk.
