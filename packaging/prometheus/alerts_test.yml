# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 5s
tests:
  - name: a healthy cluster fires no alert
    interval: 5s
    input_series:
      - {series: 'up{job="stegcluster",instance="n1"}', values: "1x60"}
      - {series: 'stegcluster_cluster_quorum{job="stegcluster",instance="n1"}', values: "1x60"}
      - {series: 'stegcluster_cluster_healthy{job="stegcluster",instance="n1"}', values: "1x60"}
      - {series: 'stegcluster_solo{job="stegcluster",instance="n1"}', values: "0x60"}
      - {series: 'stegcluster_raft_leader_changes_total{job="stegcluster",instance="n1"}', values: "1x60"}
      - {series: 'stegcluster_http_requests_total{job="stegcluster",instance="n1",route="api_embed",status="200"}', values: "0+50x60"}
    alert_rule_test:
      - {eval_time: 5m, alertname: StegclusterNodeDown, exp_alerts: []}
      - {eval_time: 5m, alertname: StegclusterNoQuorum, exp_alerts: []}
      - {eval_time: 5m, alertname: StegclusterDegraded, exp_alerts: []}
      - {eval_time: 5m, alertname: StegclusterSolo, exp_alerts: []}
      - {eval_time: 5m, alertname: StegclusterElections, exp_alerts: []}
      - {eval_time: 5m, alertname: StegclusterErrors, exp_alerts: []}
  - name: a load balancer's checks and a new volume of 20 GiB fire no alert
    interval: 1m
    input_series:
      - {series: 'stegcluster_http_requests_total{instance="n2",route="leaderz",status="503"}', values: "0+12x20"}
      - {series: 'stegcluster_http_requests_total{instance="n2",route="metrics",status="200"}', values: "0+1x20"}
      - {series: 'stegcluster_disk_free_bytes{instance="n2"}', values: "20000000000x20"}
    alert_rule_test:
      - {eval_time: 15m, alertname: StegclusterErrors, exp_alerts: []}
      - {eval_time: 15m, alertname: StegclusterDiskFilling, exp_alerts: []}
  - name: one failover fires only the node-down alert
    interval: 5s
    input_series:
      - {series: 'up{job="stegcluster",instance="n1"}', values: "1 1 0x60"}
      - {series: 'stegcluster_cluster_quorum{job="stegcluster",instance="n1"}', values: "1 1 _x60"}
      - {series: 'stegcluster_cluster_quorum{job="stegcluster",instance="n2"}', values: "0 0 1x60"}
      - {series: 'stegcluster_raft_leader_changes_total{job="stegcluster",instance="n2"}', values: "1 1 2x60"}
    alert_rule_test:
      - {eval_time: 2m, alertname: StegclusterNoQuorum, exp_alerts: []}
      - {eval_time: 2m, alertname: StegclusterElections, exp_alerts: []}
      - eval_time: 2m
        alertname: StegclusterNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: stegcluster, instance: n1}
            exp_annotations:
              summary: n1 does not respond
              description: The cluster keeps serving while a majority is up. `stegcluster status` says whether the node is stopped or blocked.
  - name: a node is up, but does not replicate
    interval: 5s
    input_series:
      - {series: 'stegcluster_cluster_quorum{job="stegcluster",instance="n1"}', values: "1x60"}
      - {series: 'stegcluster_cluster_healthy{job="stegcluster",instance="n1"}', values: "1 1 0x60"}
    alert_rule_test:
      - {eval_time: 2m, alertname: StegclusterNoQuorum, exp_alerts: []}
      - eval_time: 2m
        alertname: StegclusterDegraded
        exp_alerts:
          - exp_labels: {severity: warning, job: stegcluster}
            exp_annotations:
              summary: The cluster can lose fewer nodes than it should
              description: A node is down or does not replicate, or two nodes do not reach each other. `stegcluster status` names them.
  - name: all nodes are down
    interval: 5s
    input_series:
      - {series: 'up{job="stegcluster",instance="n1"}', values: "1 1 0x60"}
      - {series: 'up{job="stegcluster",instance="n2"}', values: "1 1 0x60"}
    alert_rule_test:
      - eval_time: 1m
        alertname: StegclusterDown
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No node of the cluster responds
              description: Start the nodes (`systemctl start stegcluster@n1`). Their logs show why they exited (`journalctl -u stegcluster@n1`).
  - name: a quorum is lost
    interval: 5s
    input_series:
      - {series: 'stegcluster_cluster_quorum{job="stegcluster",instance="n1"}', values: "0x60"}
      - {series: 'stegcluster_solo{job="stegcluster",instance="n1"}', values: "1x60"}
      - {series: 'stegcluster_http_requests_total{job="stegcluster",instance="n1",route="api_embed",status="503"}', values: "0+50x200"}
      - {series: 'stegcluster_http_requests_total{job="stegcluster",instance="n1",route="api_embed",status="200"}', values: "0+50x200"}
    alert_rule_test:
      - eval_time: 1m
        alertname: StegclusterNoQuorum
        exp_alerts:
          - exp_labels: {severity: critical, job: stegcluster}
            exp_annotations:
              summary: Writes do not commit
              description: Too few nodes reach each other or acknowledge entries. `stegcluster status` names them.
      - eval_time: 1m
        alertname: StegclusterSolo
        exp_alerts:
          - exp_labels: {severity: critical, job: stegcluster, instance: n1}
            exp_annotations:
              summary: n1 reaches no quorum and is in solo mode
              description: The node embeds and extracts, but makes no records and marks no copies. Repair the network between the Raft ports, or start the other nodes.
      - eval_time: 10m
        alertname: StegclusterErrors
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: n1 fails 50% of its requests
              description: 503 means that the node is overloaded or has no quorum. Its log explains any other 5xx.
  - name: leaders change all the time, a disk is slow, a node lags
    interval: 15s
    input_series:
      - {series: 'stegcluster_raft_leader_changes_total{job="stegcluster",instance="n1"}', values: "0+1x60"}
      - {series: 'stegcluster_raft_fsync_seconds_bucket{job="stegcluster",instance="n1",le="0.2048"}', values: "0+5x60"}
      - {series: 'stegcluster_raft_fsync_seconds_bucket{job="stegcluster",instance="n1",le="0.4096"}', values: "0+10x60"}
      - {series: 'stegcluster_raft_fsync_seconds_bucket{job="stegcluster",instance="n1",le="+Inf"}', values: "0+10x60"}
      - {series: 'stegcluster_raft_committed_index{job="stegcluster",instance="n1"}', values: "20000x60"}
      - {series: 'stegcluster_raft_applied_index{job="stegcluster",instance="n1"}', values: "100x60"}
    alert_rule_test:
      - eval_time: 12m
        alertname: StegclusterElections
        exp_alerts:
          - exp_labels: {severity: warning, job: stegcluster, instance: n1}
            exp_annotations:
              summary: n1 saw more than 3 leader changes in 10 minutes
              description: A healthy cluster has none. The logs show which node suspected the leader, and why.
      - eval_time: 12m
        alertname: StegclusterSlowDisk
        exp_alerts:
          - exp_labels: {severity: warning, job: stegcluster, instance: n1}
            exp_annotations:
              summary: The p99 fsync latency exceeds 250 ms on n1
              description: At half a second a leader transfers leadership. Each embed waits for the disks of a majority.
      - eval_time: 12m
        alertname: StegclusterBehind
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: n1 is 19900 entries behind
              description: The node has not yet applied these committed entries; its disk is too slow for the load.
  - name: n1 crashes eight times in a minute, fills its disk and has a wrong clock; n2 restarts once
    interval: 5s
    input_series:
      - {series: 'stegcluster_start_time_seconds{instance="n1"}', values: "0x12 61 _ 68 76 _ _ 92 stale 103 103 118x20"}
      - {series: 'stegcluster_start_time_seconds{instance="n2"}', values: "0x12 _ 66x30"}
      - {series: 'stegcluster_disk_free_bytes{instance="n1"}', values: "1073741824x40"}
      - {series: 'stegcluster_disk_free_bytes{instance="n2"}', values: "3000000000x40"}
      - {series: 'stegcluster_clock_skew_seconds{instance="n1"}', values: "0x12 -31536000x30"}
      - {series: 'stegcluster_clock_skew_seconds{instance="n2"}', values: "0.2x40"}
    alert_rule_test:
      - eval_time: 3m
        alertname: StegclusterRestarting
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: n1 restarted at least 3 times in 10 minutes
              description: Its log shows why it exited. A drill also causes this.
      - eval_time: 3m
        alertname: StegclusterDiskFilling
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: n1 has only 1GiB of free space
              description: Free some space. Below 768 MiB, the node adds no references, and it exits when its disk is full.
      - eval_time: 3m
        alertname: StegclusterClockSkew
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: The clock of n1 is off by 365d 0h 0m 0s
              description: The node writes this time into its records. Check its clock, and run an NTP client.
