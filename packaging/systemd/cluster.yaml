# The nodes of this cluster: the same file on every machine.
#
#   systemctl enable --now stegcluster@n1      # on the machine of n1
#
# For a single node on 127.0.0.1:8081, first begin its ledger:
#
#   sudo -u stegcluster stegcluster init --config /etc/stegcluster/cluster.yaml --id n1
#
# For three machines, add this list before the first start instead:
#
# nodes:
#   n1: 10.0.0.1:8081
#   n2: 10.0.0.2:8081
#   n3: 10.0.0.3:8081
#
# /usr/share/doc/stegcluster/docs/operate.md shows how to keep other machines out of the cluster.
# stegcluster-serve(1) explains every setting.
cluster: stegcluster
data_dir: /var/lib/stegcluster/{id}
