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
          summary: "{{ $labels.instance }} does not respond"
          description: The cluster keeps serving while a majority is up. `stegcluster status` says whether the node is stopped or blocked.
      - alert: StegclusterDown
        expr: sum(up{job="stegcluster"}) == 0 or absent(up{job="stegcluster"})
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: No node of the cluster responds
          description: Start the nodes (`systemctl start stegcluster@n1`). Their logs show why they exited (`journalctl -u stegcluster@n1`).
      - alert: StegclusterNoQuorum
        expr: max by (job) (stegcluster_cluster_quorum) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: Writes do not commit
          description: Too few nodes reach each other or acknowledge entries. `stegcluster status` names them.
      - alert: StegclusterDegraded
        expr: min by (job) (stegcluster_cluster_healthy) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The cluster can lose fewer nodes than it should
          description: A node is down or does not replicate, or two nodes do not reach each other. `stegcluster status` names them.
      - alert: StegclusterSolo
        expr: stegcluster_solo == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no quorum and is in solo mode"
          description: The node embeds and extracts, but makes no records and marks no copies. Repair the network between the Raft ports, or start the other nodes.
      - alert: StegclusterElections
        expr: increase(stegcluster_raft_leader_changes_total[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw more than 3 leader changes in 10 minutes"
          description: A healthy cluster has none. The logs show which node suspected the leader, and why.
      - alert: StegclusterRestarting
        expr: changes(stegcluster_start_time_seconds[10m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} restarted at least 3 times in 10 minutes"
          description: Its log shows why it exited. A drill also causes this.
      - alert: StegclusterDiskFilling
        expr: stegcluster_disk_free_bytes < 2 * 2^30
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B of free space"
          description: Free some space. Below 768 MiB, the node adds no references, and it exits when its disk is full.
      - alert: StegclusterClockSkew
        expr: abs(stegcluster_clock_skew_seconds) > 10
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"
          description: The node writes this time into its records. Check its clock, and run an NTP client.
      - alert: StegclusterSlowDisk
        expr: histogram_quantile(0.99, rate(stegcluster_raft_fsync_seconds_bucket[5m])) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The p99 fsync latency exceeds 250 ms on {{ $labels.instance }}"
          description: At half a second a leader transfers leadership. Each embed waits for the disks of a majority.
      - alert: StegclusterErrors
        # A health check's 503 is an answer, and no failure: every follower gives it for /leaderz.
        expr: |
          sum by (instance) (rate(stegcluster_http_requests_total{status=~"5..",route!~"healthz|readyz|leaderz"}[5m]))
            / sum by (instance) (rate(stegcluster_http_requests_total[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests"
          description: 503 means that the node is overloaded or has no quorum. Its log explains any other 5xx.
      - alert: StegclusterBehind
        expr: stegcluster_raft_committed_index - on (instance) stegcluster_raft_applied_index > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind"
          description: The node has not yet applied these committed entries; its disk is too slow for the load.
