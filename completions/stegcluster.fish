# Print an optspec for argparse to handle cmd's options that are independent of any subcommand.
function __fish_stegcluster_global_optspecs
    string join \n h/help V/version
end

function __fish_stegcluster_needs_command
    # Figure out if the current invocation already has a command.
    set -l cmd (commandline -opc)
    set -e cmd[1]
    argparse -s (__fish_stegcluster_global_optspecs) -- $cmd 2>/dev/null
    or return
    if set -q argv[1]
        # Also print the command, so this can be used to figure out what it is.
        echo $argv[1]
        return 1
    end
    return 0
end

function __fish_stegcluster_using_subcommand
    set -l cmd (__fish_stegcluster_needs_command)
    test -z "$cmd"
    and return 1
    contains -- $cmd[1] $argv
end

complete -c stegcluster -n "__fish_stegcluster_needs_command" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -s V -l version -d 'Print version'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "serve" -d 'Run a node'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "status" -d 'Show the cluster: who leads, who is up, and how many nodes it can still lose'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "doctor" -d 'Find problems of this machine and of the cluster, and how to fix them'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "healthcheck" -d 'Check that the node on this host serves requests'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "kill-leader" -d 'Make the leader fail on purpose, wait for the next one, and show each step'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "members" -d 'List, add, remove, promote or replace members of the cluster'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "recover" -d 'Make a new cluster from one surviving node, after a majority was lost for good'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "transfer-leader" -d 'Hand leadership to another node, without a failed request'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "bench" -d 'Put load on the cluster, and report latencies, errors and the longest gap'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "failover-drill" -d 'Make nodes fail under load, again and again, and check that no record is lost'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "embed" -d 'Hide a file in a picture, and add a record of this to the ledger'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "extract" -d 'Get back the file that is hidden in a picture'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "capacity" -d 'Show how much a picture can hide, by each method'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "mark" -d 'Make a copy of a picture for each recipient, to trace it later'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "trace" -d 'Find out whose copy a picture is, even from a part or a screenshot'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "verify" -d 'Check whether a backup is unchanged'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "records" -d 'Read the ledger: who embedded what, when, with which digest'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "backup" -d 'Write a copy of the whole ledger to a file'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "restore" -d 'Add the records of a backup to the ledger of a running cluster'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "certs" -d 'Make a CA, and certificates for nodes'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "analyze" -d 'Estimate how much is hidden in the lowest bits of pictures, as a steganalyst would'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l id -d 'This node\'s name [default: n1]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l peers -d 'All nodes with their client addresses; you may leave this node out. Unless given after a slash, the Raft port is the client port minus 3080' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l listen -d 'Where clients connect [default: this node\'s entry in --peers, else 127.0.0.1:8081]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l raft-listen -d 'Where the other nodes connect [default: the client port minus 3080]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l data-dir -d 'The node\'s data folder [default: ./data/ID]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l config -d 'A cluster.yaml with any of these settings' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l cover -d 'The picture to hide secrets in if a request has no picture [default: a built-in photograph]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l solo-after -d 'How long a node without a quorum waits before it works alone, or `never` [default: 5s]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l timings -d 'Default timings: lan, or wan for nodes far apart [default: lan]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l tokens -d 'Require tokens from clients: a file with ROLE NAME TOKEN on each line, where ROLE is read, embed or admin; it is read again when it changes' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l tls-dir -d 'Use TLS on both ports, with ca.pem, node.pem and node.key from this folder, which `stegcluster certs` makes' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l tls-ca -d 'The CA of all nodes, instead of ca.pem in --tls-dir' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l tls-cert -d 'This node\'s certificate, instead of node.pem in --tls-dir' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l tls-key -d 'This node\'s key, instead of node.key in --tls-dir' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l secret-file -d 'A file with a secret of 16 bytes or more, the same on all nodes. It replaces certificates: nodes use it to authenticate each other' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l codec-threads -d 'Threads that embed and extract [default: one for each core]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l memory-mib -d 'Memory for the node, in MiB; when it is used up, requests wait [default: a quarter of the machine\'s memory, but at least 512 and at most 2048]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l cover-cache-mib -d 'Part of --memory-mib that caches covers, in MiB; 0 turns the cache off [default: 256, but at most a quarter of --memory-mib]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l log-format -d 'Format of the log: text or json [default: text]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l log -d 'Log level, such as info, or levels for single modules [default: info]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l set -d 'Any setting of cluster.yaml by its key, such as timings.probe_misses=4' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l supervise -d 'Restart the node after a crash'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l remote-admin -d 'Accept admin commands (kill-leader, failover-drill, members) from other machines too. Then everybody who can reach the client port can send them: use this only for drills in a network that you trust'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l print-config -d 'Print the whole configuration as a cluster.yaml, with each value\'s source, and stop'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l supervised -d 'Set by `--supervise` for the node that it starts'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l temporary -d 'Set by `--local` for its nodes, so that other commands do not take them for the cluster'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l interval-ms -d 'With --watch: milliseconds between two updates' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l timeout-ms -d 'Milliseconds to wait for each server' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -s w -l watch -d 'Keep showing the status until q or Ctrl-C is pressed'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l wide -d 'Show all columns, however wide the table gets'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l json -d 'Print JSON instead of the table'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l id -d 'This node\'s name [default: n1]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l peers -d 'All nodes with their client addresses; you may leave this node out. Unless given after a slash, the Raft port is the client port minus 3080' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l listen -d 'Where clients connect [default: this node\'s entry in --peers, else 127.0.0.1:8081]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l raft-listen -d 'Where the other nodes connect [default: the client port minus 3080]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l data-dir -d 'The node\'s data folder [default: ./data/ID]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l config -d 'The cluster.yaml of this machine [default: the file in STEGCLUSTER_CONFIG, else /etc/stegcluster/cluster.yaml, if it exists]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l timeout-ms -d 'Milliseconds to wait for each node' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand doctor" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand healthcheck" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand healthcheck" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand healthcheck" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l signal -d 'The signal that makes the leader fail: kill (SIGKILL), term (SIGTERM) or stop (SIGSTOP)' -r -f -a "kill\t''
term\t''
stop\t''"
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l stop-ms -d 'With --signal stop: milliseconds until the leader continues' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l timeout-ms -d 'Milliseconds to wait for the new leader, and with --wait for the old one' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l wait -d 'Also wait until the old leader is back and has caught up'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l force -d 'Go on even if the cluster loses its quorum without the leader'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l json -d 'Print JSON instead of the timeline'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -l timeout-s -d 'Seconds to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -f -a "list" -d 'List the members and the nodes that are only configured'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -f -a "add" -d 'Show how to start a new node, and wait until it has joined'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -f -a "remove" -d 'Remove a node from the cluster for good; a leader hands over first'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -f -a "promote" -d 'Make a learner a voter, if it did not become one by itself'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -f -a "replace" -d 'Add a new node, then remove an old one, so that there are never fewer running voters than before'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from list add remove promote replace form" -f -a "form" -d 'Form a new cluster although a configured node is missing'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from list" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from list" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from list" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from list" -l timeout-s -d 'Seconds to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from list" -l json -d 'Print JSON instead of a table'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from list" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -l timeout-s -d 'Seconds to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -l timeout-s -d 'Seconds to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from promote" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from promote" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from promote" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from promote" -l timeout-s -d 'Seconds to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from promote" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from replace" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from replace" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from replace" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from replace" -l timeout-s -d 'Seconds to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from replace" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from form" -l without -d 'The nodes that will never start' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from form" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from form" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from form" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from form" -l timeout-s -d 'Seconds to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from form" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l data-dir -d 'The surviving node\'s data folder; if several nodes survive, take the one with the newest log' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l backup -d 'Where to copy the data folder first [default: DIR.before-recover-SECONDS, in the same place]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l majority-is-lost -d 'Recover now. This confirms that the majority will never come back'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l damage-is-accepted -d 'Use this if the folder is damaged: keeps all records that can still be read, and loses the others. The node becomes a cluster of its own. If other nodes have a quorum, do not use this: start the node, and it repairs its data from theirs'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l dry-run -d 'Only say what a recovery would do; the exit code is 0 if a recovery is possible'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l to -d 'The node that should lead [default: the one with the newest log]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l json -d 'Write a report as JSON to this file, `-` for standard output' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l local -d 'Start this many temporary nodes on this machine, instead of using the cluster' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l clients -d 'Number of clients; with --rate, the maximum [default: 20; 256 with --rate]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l reqs -d 'Requests of each client [default: 200, or as many as --duration allows]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l rate -d 'Open loop: requests per second, from all clients together' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l duration -d 'Duration of the load without the warm-up, such as 30s or 5m' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l warm-up -d 'Length of the warm-up, such as 2s; its requests do not count' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l mode -d 'The kind of requests: embed, extract, roundtrip or commit, or a mix such as embed=70,extract=30' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l cover -d 'Hide secrets in this picture, or in the pictures of this folder [default: the node\'s own picture]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l secret -d 'Hide this file, or the files of this folder [default: random bytes]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l secret-bytes -d 'Size of each random secret' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l method -d 'How to hide secrets: lsb, spread, adaptive or jpeg [default: the node chooses]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l bits -d 'Low bits of each colour sample to use, 1 to 4; more than 1 for lsb only' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l passphrase-file -d 'Encrypt with the passphrase on the first line of this file' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l seed -d 'The same seed gives the same secrets' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l json -d 'Also write the report as JSON; `-` is standard output' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l plot -d 'Also draw an SVG chart of throughput, latencies and changes of leader over time' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l tls -d 'Give the local nodes certificates, so that all traffic uses TLS'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l keep -d 'Keep the temporary folder of the local nodes, with their logs, and say where it is'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l no-retry -d 'Do not retry: a request that a node refuses or does not answer counts as failed'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l verify -d 'Read each result back through another node, and compare; this does not count as latency'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l local -d 'Start this many temporary nodes on this machine, instead of using the cluster' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l iterations -d 'Number of faults' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l rounds -d 'Cause each fault this many times, instead of --iterations' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l faults -d 'The faults to cause, separated by commas, or all: crash, term, freeze, isolate, isolate-oneway, disk-slow, disk-full, transfer, kill-both-followers, rolling-restart, wipe' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l load -l clients -d 'Number of clients that embed during the drill; 0 for an idle cluster' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l pace-ms -d 'Minimum time between two embeds of one client, in milliseconds' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l secret-bytes -d 'Size of each secret' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l seed -d 'The same seed gives the same secrets, pauses and order of faults' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l restart-cmd -d 'Let the process end after crash and term, and restart it with this shell command. The variables STEGCLUSTER_NODE, STEGCLUSTER_HOST and STEGCLUSTER_PORT tell it which node' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l slo -d 'Exit with 2 if a target is missed. A target is MEASURE[.p50|.p99|.max] < LIMIT; separate targets by commas, such as client_gap_ms.p99<250,failed<0.1%' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l json -d 'Also write the report as JSON; `-` is standard output' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l plot -d 'Also draw an SVG chart of the gaps' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l html -d 'Also write the report as a single HTML file' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l evidence -d 'Where to save the history, ledgers and logs if a record is lost, doubled or read stale' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l tls -d 'Give the local nodes certificates, so that all traffic uses TLS'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l keep -d 'Keep the temporary folder of the local nodes, with their logs, and say where it is'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -s y -l yes -d 'Do not ask before drilling a running cluster'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l force -d 'Go on even if the cluster loses its quorum without the leader'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -s v -l verbose -d 'Also show the stages of each failover, the medians, and the checks'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -s o -l out -d 'Where to write the picture; `-` is standard output. To hide several files, give an existing folder: each picture gets the name of its file, with .png or .jpg added' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l cover -d 'The picture to hide the file in [default: the node\'s own picture]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l format -d 'The format of the result: png, jpeg, or auto (a JPEG if the cover is one). By default the ending of --out decides. The result can be a JPEG only if the cover is one' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l method -d 'How to hide the file: lsb (in the lowest bits, in order; fastest), spread (all over the picture, in an order that depends on a key), adaptive (where the picture\'s texture hides it best) or jpeg (like adaptive, inside a JPEG) [default: jpeg for a JPEG; for others adaptive with a passphrase, and lsb without]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l bits -d 'Low bits of each colour sample to use, 1 to 4; more than 1 for lsb only' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l passphrase-file -d 'Encrypt with the passphrase on the first line of this file' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l id -d 'Id of the new record. Use it to repeat an embed whose outcome is unknown' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l keep-metadata -d 'Keep the cover\'s texts, camera data (such as the location) and dates. By default a JPEG keeps them and a PNG does not; --keep-metadata=false removes them from a JPEG' -r -f -a "true\t''
false\t''"
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l offline -d 'Work in this process, without a server; nothing is entered in a ledger'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -s f -l force -d 'Overwrite existing files'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l report -d 'Also say what was changed, and how well a steganalyst could detect it'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l json -d 'Print the answer as JSON, without the picture'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -s o -l out -d 'Where to write the file: a name, an existing folder, or `-` for standard output' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -l passphrase-file -d 'Decrypt with the passphrase on the first line of this file' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -l offline -d 'Work in this process, without a server; nothing is entered in a ledger'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -s f -l force -d 'Overwrite existing files'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -l json -d 'Print the answer as JSON, without the file'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -l cover -d 'The picture, or several [default: the node\'s own picture]. `-` is standard input; patterns such as \'*.jpg\' are expanded' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -l offline -d 'Work in this process, without a server; nothing is entered in a ledger'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -l passphrase -d 'Show the capacity for a file that is encrypted with a passphrase'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -l json -d 'Print JSON instead of a table'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l for -d 'Who gets the copy; may be repeated' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l for-file -d 'A file with a recipient on each line' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -s o -l out -d 'The folder for the copies [default: the picture\'s folder]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -s f -l force -d 'Overwrite existing files'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l json -d 'Print a line of JSON for each copy'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -s r -l recursive -d 'Also search subfolders'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l stale -d 'Ask the first node that answers, even without a quorum'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l json -d 'Print a line of JSON for each picture'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand verify" -l head -d 'A head that `status` or `backup` printed earlier: checks that the backup has all records up to this head' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand verify" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get export" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get export" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get export" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get export" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get export" -f -a "list" -d 'List records in the order of their ids'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get export" -f -a "get" -d 'Show one record'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get export" -f -a "export" -d 'Write every record as a line of JSON'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l limit -d 'Maximum number of records to list' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l after -d 'List only records after this id' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l all -d 'List every record'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l stale -d 'Read from the first node that answers, even without a quorum'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l json -d 'Print JSON instead of a table'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -l json -d 'Print JSON instead of a table'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from export" -s o -l out -d 'Where to write the records' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from export" -l after -d 'List only records after this id' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from export" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from export" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from export" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from export" -s f -l force -d 'Overwrite an existing file'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from export" -l stale -d 'Read from the first node that answers, even without a quorum'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from export" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup" -s o -l out -d 'Where to write the backup' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup" -s f -l force -d 'Overwrite an existing file'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup" -l stale -d 'Read from the first node that answers, even without a quorum'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand restore" -l servers -d 'One or more nodes of the cluster, separated by commas: HOST:PORT or a URL. They name the other members [default: the nodes of the file in STEGCLUSTER_CONFIG, else of /etc/stegcluster/cluster.yaml, else the node on this host]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand restore" -l token-file -d 'Send the token on the first line of this file, if the nodes run with --tokens [default: the token in STEGCLUSTER_TOKEN, if it is set]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand restore" -l ca -d 'The certificate of the nodes\' CA, if they use TLS. Addresses without http:// then use https:// [default: tls.ca of the file that names the nodes, or of the node on this host]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand restore" -l secret-file -d 'If another cluster wrote the backup: the secret of that cluster, from its cluster.secret or its --secret-file. It decrypts the key of the marks' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand restore" -l json -d 'Print JSON instead of a sentence'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand restore" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and not __fish_seen_subcommand_from init node host show" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and not __fish_seen_subcommand_from init node host show" -f -a "init" -d 'Make the CA: once for a cluster'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and not __fish_seen_subcommand_from init node host show" -f -a "node" -d 'Make the certificate of a node'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and not __fish_seen_subcommand_from init node host show" -f -a "host" -d 'Make the certificate of a host that is not a node, such as a proxy for clients'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and not __fish_seen_subcommand_from init node host show" -f -a "show" -d 'Show what certificates contain, and how long they are valid'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from init" -l dir -d 'The folder to create, with ca.pem and ca.key' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from init" -l name -d 'The cluster\'s name, as part of the CA\'s name' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from init" -l days -d 'How long the CA is valid' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from init" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from node" -l host -d 'A host name or an IP address that clients use for this host; may be repeated' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from node" -l dir -d 'The folder with ca.pem and ca.key' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from node" -l out -d 'Where ca.pem, node.pem and node.key go [default: a folder of the given name in --dir]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from node" -l days -d 'How long the certificate is valid' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from node" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from host" -l host -d 'A host name or an IP address that clients use for this host; may be repeated' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from host" -l dir -d 'The folder with ca.pem and ca.key' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from host" -l out -d 'Where ca.pem, node.pem and node.key go [default: a folder of the given name in --dir]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from host" -l days -d 'How long the certificate is valid' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from host" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand certs; and __fish_seen_subcommand_from show" -s h -l help -d 'Print help'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand analyze" -l json -d 'Print JSON instead of a table, with the estimates of each colour channel'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand analyze" -s h -l help -d 'Print help (see more with \'--help\')'
