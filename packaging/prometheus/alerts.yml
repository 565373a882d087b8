# Alerts for a cluster. Prometheus must scrape its nodes as job "stegcluster" (GET /metrics on the
# client port). `promtool test rules alerts_test.yml` checks the alerts.
groups:
  - name: stegcluster
    rules:
      - alert: StegclusterNodeDown
        expr: up{job="stegcluster"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: The cluster goes on while a majority is up. Start the node again; `stegcluster doctor` says what else is wrong.
      - alert: StegclusterDown
        expr: sum(up{job="stegcluster"}) == 0 or absent(up{job="stegcluster"})
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: No node of the cluster answers
          description: Start the nodes (`systemctl start stegcluster@n1`). Their logs say why they ended (`journalctl -u stegcluster@n1`).
      - alert: StegclusterNoQuorum
        expr: max by (job) (stegcluster_cluster_quorum) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: Writes do not commit
          description: Too few nodes reach each other or acknowledge entries. `stegcluster doctor` says which.
      - alert: StegclusterDegraded
        expr: min by (job) (stegcluster_cluster_healthy) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The cluster can lose fewer nodes than it should
          description: A node is down or does not replicate, or two nodes do not reach each other. `stegcluster status` says which.
      - alert: StegclusterSolo
        expr: stegcluster_solo == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no quorum and serves alone"
          description: What it acknowledges now exists on one disk until it reaches the others again. Mend the network between the Raft ports, or start the other nodes.
      - alert: StegclusterJournalFilling
        expr: stegcluster_journal_records > 80000
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value }} records that only it knows"
          description: At 100,000 it refuses further embeds until a quorum is back.
      - alert: StegclusterElections
        expr: increase(stegcluster_raft_leader_changes_total[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw more than 3 changes of leader in 10 minutes"
          description: A healthy cluster has none. See the logs for who held the leader dead, and why.
      - alert: StegclusterSlowDisk
        expr: histogram_quantile(0.99, rate(stegcluster_raft_fsync_seconds_bucket[5m])) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One fsync in a hundred takes over 250 ms on {{ $labels.instance }}"
          description: At half a second a leader hands over. Each embed waits for the disks of a majority.
      - alert: StegclusterErrors
        expr: |
          sum by (instance) (rate(stegcluster_http_requests_total{status=~"5.."}[5m]))
            / sum by (instance) (rate(stegcluster_http_requests_total[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests"
          description: 503 says that it is full or without a quorum; any other 5xx is told in its log.
      - alert: StegclusterBehind
        expr: stegcluster_raft_committed_index - on (instance) stegcluster_raft_applied_index > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind"
          description: It has committed entries that its ledger does not hold yet; its disk is too slow for the load.
      - alert: StegclusterCertificateExpiring
        expr: stegcluster_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 14 days"
          description: Nodes and clients refuse an expired certificate. Make a new one (`stegcluster certs`), and copy it over the old one; the node needs no restart.
      - alert: StegclusterCertificateExpiring
        expr: stegcluster_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 2 days, or has expired"
          description: Nodes and clients refuse an expired certificate. Make a new one (`stegcluster certs`), and copy it over the old one; the node needs no restart.
