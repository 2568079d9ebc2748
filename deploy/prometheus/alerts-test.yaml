# Unit tests of alerts.yaml: promtool test rules alerts-test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: nothing is wrong
    interval: 1m
    input_series:
      - { series: 'edgeproxy_ready{instance="a"}', values: '1x120' }
      - { series: 'edgeproxy_peer_lag_seconds{instance="a",peer="b"}', values: '0x120' }
      - { series: 'edgeproxy_http_requests_total{app="web",class="2xx",instance="a"}', values: '0+1000x120' }
      - { series: 'edgeproxy_http_requests_total{app="web",class="4xx",instance="a"}', values: '0+500x120' }
      - { series: 'edgeproxy_http_requests_total{app="web",class="5xx",instance="a"}', values: '0+20x120' }
      - { series: 'edgeproxy_http_requests_total{app="quiet",class="2xx",instance="a"}', values: '0+1x120' }
      - { series: 'edgeproxy_http_requests_total{app="quiet",class="5xx",instance="a"}', values: '0+1x120' }
      - { series: 'edgeproxy_http_requests_total{app="unused",class="5xx",instance="a"}', values: '0+0x120' }
    alert_rule_test:
      - { eval_time: 2h, alertname: EdgeproxyNoPOPReports }
      - { eval_time: 2h, alertname: EdgeproxyWarning }
      - { eval_time: 2h, alertname: EdgeproxyHTTPErrors }
      - { eval_time: 2h, alertname: EdgeproxyPOPBehind }

  - name: backends and then all POPs vanish
    interval: 1m
    input_series:
      - { series: 'edgeproxy_ready{instance="a"}', values: '1x20 stale' }
      - { series: 'edgeproxy_warning{id="no-backend",severity="outage",subject="web",instance="a"}', values: '_x10 1x10 stale' }
      - { series: 'edgeproxy_warning{id="no-backend",severity="outage",subject="web",instance="b"}', values: '_x10 1x10 stale' }
      - { series: 'edgeproxy_warning{id="clock",severity="risk",subject="b",instance="a"}', values: '1x20 stale' }
      - { series: 'edgeproxy_warning{id="maintenance",severity="advice",subject="b",instance="a"}', values: '1x20 stale' }
    alert_rule_test:
      - eval_time: 13m
        alertname: EdgeproxyWarning
        exp_alerts:
          - exp_labels: { severity: critical, id: no-backend, subject: web }
            exp_annotations:
              summary: 'no-backend: web'
              description: '"edgeproxy status" has the cause and the remedy. See troubleshooting.md#no-backend.'
          - exp_labels: { severity: warning, id: clock, subject: b }
            exp_annotations:
              summary: 'clock: b'
              description: '"edgeproxy status" has the cause and the remedy. See troubleshooting.md#clock.'
          - exp_labels: { severity: info, id: maintenance, subject: b }
            exp_annotations:
              summary: 'maintenance: b'
              description: '"edgeproxy status" has the cause and the remedy. See troubleshooting.md#maintenance.'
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
      - { series: 'edgeproxy_ready{instance="a"}', values: '0x120' }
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
        alertname: EdgeproxyPOPBehind
        exp_alerts:
          - exp_labels: { severity: warning, peer: b }
            exp_annotations:
              summary: The POP b gets changes 90 s late
              description: Look at the network to it, and at its disk.
