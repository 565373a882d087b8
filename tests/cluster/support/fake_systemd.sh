#!/bin/bash
# Imitates sudo, systemctl and journalctl, as far as our advice uses them. The name of the link to this
# file chooses the command. `service.rs` runs it in a mount namespace with an /etc of its own.
set -eu
pid_file=/var/lib/service.pid log=/var/lib/service.log

is_running() { [ -s $pid_file ] && grep -qsv ') Z ' "/proc/$(cat $pid_file)/stat"; }

stop() {
  ! is_running || kill "$(cat $pid_file)"
  while is_running; do sleep 0.05; done
}

# Runs the command of the package's unit for the node $1.
start() {
  ! is_running || return 0
  local command variables=()
  read -ra command < <(sed -n "s|%i|$1|; s|^ExecStart=/usr/bin/||p" /etc/stegcluster@.service)
  [ ! -f "/etc/stegcluster/$1.env" ] || mapfile -t variables <"/etc/stegcluster/$1.env"
  cd /var/lib/stegcluster
  env -i "PATH=$PATH" "HOME=$PWD" "${variables[@]}" "${command[@]}" >>$log 2>&1 </dev/null &
  echo $! >$pid_file
}

case ${0##*/}.$1 in
  sudo.-u) HOME=/var/lib/$2 SUDO_USER=operator exec "${@:3}" ;;
  sudo.*) SUDO_USER=operator exec "$@" ;;
  journalctl.*) cat $log ;;
  systemctl.stop) stop ;;
  systemctl.start) start "${2#*@}" ;;
  systemctl.restart) stop && start "${2#*@}" ;;
  systemctl.enable) [ "$2" != --now ] || start "${3#*@}" ;;
  *) echo "this imitation lacks: $0 $*" >&2; exit 2 ;;
esac
