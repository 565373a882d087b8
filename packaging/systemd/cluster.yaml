# The nodes of this cluster: the same file on every machine.
#
#   systemctl enable --now stegcluster@n1      # on the machine of n1
#
# With a single node, no other settings are needed. For three machines, list all three here:
#
# nodes:
#   n1: 10.0.0.1:8081
#   n2: 10.0.0.2:8081
#   n3: 10.0.0.3:8081
#
# docs/GETTING_STARTED.md in /usr/share/doc/stegcluster shows how to keep other machines out of the
# cluster.
# stegcluster-serve(1) explains every setting.
cluster: stegcluster
nodes:
  n1: 127.0.0.1:8081
data_dir: /var/lib/stegcluster/{id}
