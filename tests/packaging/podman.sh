# shellcheck shell=bash
# Gives the calling script a podman of its own, and the temporary directory `work`. Source it first,
# because it starts the script again in new namespaces. Ports, firewall rules, mounts and images
# then never reach the host, and all processes end with the script.

if [ $$ != 1 ]; then
  [ "$(id -u)" = 0 ] || { echo "$0 needs root" >&2; exit 2; }
  work=$(mktemp -d)
  # podman's exit hooks write to this directory until the namespaces have ended.
  trap 'rm -rf "$work"' EXIT
  trap 'exit 130' INT TERM
  work=$work unshare --net --mount --pid --fork --kill-child=TERM --mount-proc "$0" "$@"
  exit
fi

# Removes the containers with their cgroups, which outlive the namespaces.
clean_up() { podman rm --all --force --time 0 >/dev/null 2>&1 || true; }

for dir in /run /dev/shm /var/lib/containers; do
  mkdir -p $dir
  mount -t tmpfs -o mode=755 tmpfs $dir
done
ip link set lo up

# These settings also work in a virtual machine without systemd. podman's default limits exceed the
# hard limits there.
export CONTAINERS_CONF=$work/containers.conf
cat >"$CONTAINERS_CONF" <<END
[containers]
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=4096:4096"]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
network_config_dir = "$work/networks"
END
export CONTAINERS_STORAGE_CONF=$work/storage.conf
cat >"$CONTAINERS_STORAGE_CONF" <<END
[storage]
driver = "vfs"
graphroot = "$work/storage"
runroot = "/run/containers/storage"
END

trap clean_up EXIT
trap 'exit 130' INT TERM
# The settings of a real cluster must not reach the test.
unset "${!STEGCLUSTER_@}"
