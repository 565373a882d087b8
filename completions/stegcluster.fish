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
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "stop" -d 'Stop the node on this machine'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "status" -d 'Show the leader, each node\'s state, and what is wrong'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "healthcheck" -d 'Check that the node on this host serves requests'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "kill-leader" -d 'Kill the leader, and show a timeline of the failover'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "members" -d 'Invite, add or remove members of the cluster'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "recover" -d 'Make a new cluster from one node, if most nodes are lost'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "start-over" -d 'Move a node\'s data away, to begin or join another cluster'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "transfer-leader" -d 'Transfer leadership to another node without failing requests'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "bench" -d 'Load-test the cluster, and report latency and errors'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "failover-drill" -d 'Make the leader fail under load, and check for lost records'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "embed" -d 'Hide a file in a cover image (steganography)'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "extract" -d 'Extract the embedded file from a stego image'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "reader" -d 'Write a web page that hides and extracts files in a browser'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "capacity" -d 'Show how many bytes you can hide in an image'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "mark" -d 'Watermark a copy of an image for each recipient'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "trace" -d 'Trace a leaked image, or a crop of it, to its recipient'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "init" -d 'Begin a ledger, and exit'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "use" -d 'Print or change your current ledger'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "records" -d 'List or show records, or erase a recipient\'s name'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "keys" -d 'List or rotate the watermark keys'
complete -c stegcluster -n "__fish_stegcluster_needs_command" -f -a "backup" -d 'Create, verify or restore a backup of the ledger'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l local -d 'Run a cluster of N nodes on this machine' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l config -d 'A cluster.yaml with any settings' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l set -d 'Set any key of cluster.yaml' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l id -d 'This node\'s name [default: n1]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l listen -d 'Listen address for clients' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l raft-listen -d 'Listen address for peers [default: the client port minus 3080]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l peers -d 'All nodes, as NAME=HOST[:PORT][/RAFT_PORT],...' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l join -d 'Members to contact, as HOST[:PORT][/RAFT_PORT],...' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l invitation -d 'The invitation that `stegcluster members invite` printed' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l data-dir -d 'The node\'s data directory [default: ~/.local/share/stegcluster/node]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l cover -d 'Default cover, for requests that include none [default: a built-in photo]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l solo-after -d 'Time without a quorum before the node enters solo mode, or `never` [default: 5s, or 25s with --timings wan]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l timings -d 'The minimum timeouts: lan, or wan if a round trip between nodes takes over 700 ms. A node raises its timeouts by itself on a slow network [default: lan]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l tokens -d 'Require clients to send one of the tokens in this file' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l tls-dir -d 'Serve HTTPS to clients, with your certificate node.pem and its key node.key from this directory. They are reloaded when they change. If there is a ca.pem, commands on this machine trust it' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l cluster-secret-file -d 'File with a random secret of 32 bytes or more, the same on all nodes. Nodes authenticate each other by it. A copy of a member\'s cluster.secret works too [default: a random one, in the data directory]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l memory-mib -d 'Memory budget in MiB; requests queue when it is exhausted. Only if it is unset, a large image from this machine may exceed it [default: a quarter of the host\'s memory, between 512 and 4096, but at most three quarters of a container\'s limit]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l log-format -d 'Log format: text or json' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l log -d 'Log level, or levels for parts of the log. info,messages=debug shows the messages between the nodes. If this is not set, the environment variable RUST_LOG can make the log more detailed' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l restart -d 'First stop the node that has this data directory, if one runs'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l print-config -d 'Print each setting and its source, and exit'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l supervised -d 'Set by `--supervise` for the node that it starts'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l exit-with-parent -d 'Set by `serve --local` for the supervisors that it starts'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l unannounced -d 'Set by `bench --local` and the drill, to exclude their nodes from local discovery'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l temporary -d 'Set by the command that deletes this node\'s data directory when it ends'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l init -d 'Begin a ledger, unless you have one'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l supervise -d 'Restart the node after a crash'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l open -d 'Let anyone who reaches the client port read records, mark and trace. By default, that needs the node\'s token, which works only on the node\'s own machine'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -l allow-less-protection -d 'Allow the node to start with less protection than it had last time'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand serve" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand stop" -l data-dir -d 'The data directory of the node' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand stop" -l accept-loss -d 'Stop the node even if its files were deleted, and it may have their last copy'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand stop" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand stop" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l wait -d 'Wait until the cluster is healthy, for at most TIME if you give one' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l interval -d 'With --watch: the time between two refreshes' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l timeout -d 'How long to wait for each node' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -s w -l watch -d 'Keep showing the status until Ctrl-C is pressed'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -l json -d 'Print JSON instead of the table'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand status" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand healthcheck" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand healthcheck" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand healthcheck" -l solo -d 'Also accept a node in solo mode, which has no quorum and stores no new records'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand healthcheck" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l signal -d 'How the leader fails: crash (as by SIGKILL), term (SIGTERM) or freeze (SIGSTOP)' -r -f -a "crash\t''
term\t''
freeze\t''"
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l freeze-for -d 'With --signal freeze: the time until the leader resumes' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l timeout -d 'How long to wait for the new leader, and with --wait for the old one' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l wait -d 'Restart the old leader if nothing else does, and wait until it is up to date'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l allow-outage -d 'Proceed even if the other nodes have no quorum (more than half of the voting nodes) without the leader, and so cannot store records'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -l json -d 'Print JSON instead of the timeline'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand kill-leader" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from invite add remove" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from invite add remove" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from invite add remove" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from invite add remove" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from invite add remove" -l timeout -d 'How long to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from invite add remove" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from invite add remove" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from invite add remove" -f -a "invite" -d 'Print the command that a new machine runs to join the cluster'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from invite add remove" -f -a "add" -d 'Add a node that has the cluster\'s secret, and wait until it has joined'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and not __fish_seen_subcommand_from invite add remove" -f -a "remove" -d 'Remove a node permanently, or withdraw its invitation; a leader transfers leadership first'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from invite" -l valid-for -d 'How long the invitations are valid' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from invite" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from invite" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from invite" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from invite" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from invite" -l timeout -d 'How long to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from invite" -l install -d 'Print commands that also install stegcluster, for Linux machines that lack it'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from invite" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from invite" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -l timeout -d 'How long to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from add" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -l timeout -d 'How long to wait until a change is done' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand members; and __fish_seen_subcommand_from remove" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l data-dir -d 'The surviving node\'s data directory [default: that of your current ledger]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l backup -d 'Where to back up the data directory [default: its path, followed by .before-recover- and the Unix time]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l majority-is-lost -d 'Recover now. This confirms that the majority will never come back'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l accept-corruption -d 'Make a single-node cluster from a node that has lost its last writes'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l dry-run -d 'Only print the plan; exits with 0 if recovery is possible'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand recover" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand start-over" -l data-dir -d 'The data directory of one node [default: those of your current ledger]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand start-over" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand start-over" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l to -d 'The new leader [default: the node that is most up to date]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand transfer-leader" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l local -d 'Start this many temporary nodes on this machine, instead of using the cluster' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l clients -l num-clients -d 'Number of clients; with --rate, the maximum [default: 20; 256 with --rate]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l reqs -l reqs-per-client -d 'Requests per client [default: 200, or as many as --duration allows]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l rate -d 'Run an open loop at this total number of requests per second' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l duration -d 'Duration of the run, such as 30s or 5m' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l mode -d 'Request type: embed, extract, roundtrip (embed, then extract) or commit (only store a record, without an image)' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l cover -d 'Cover image, in which the test file is hidden. [default: the node\'s default cover]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l secret -d 'File to embed [default: random bytes]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l secret-bytes -d 'Size of each random secret' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l method -d 'Steganography method: lsb, adaptive or jpeg [default: chosen by the node]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l passphrase-file -d 'Encrypt with the test passphrase in this file, or `-` for standard input' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l max-failed -d 'Fail if this share of the requests, or more, fail or store nothing' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l report -d 'Also write a report with a chart, as one web page that prints well; replaces an earlier report of this command' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l servers -l server-list -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l keep -d 'Keep the data and logs of the local nodes, and print their directory'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l no-retry -d 'Do not retry; count every rejection or timeout as a failure'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -s v -l verbose -d 'Also show all percentiles, the retries, and the traffic'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -l force -d 'Let the report overwrite any file'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand bench" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l local -d 'Start this many temporary nodes on this machine, instead of using the cluster' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l iterations -d 'Number of faults [default: 5, or the length of the list in --faults if it is longer]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l faults -d 'The faults to cause, separated by commas, or all: crash, term, freeze, isolate, transfer' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l clients -d 'Number of clients that embed during the drill; 0 for an idle cluster' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l report -d 'Also write a report with a chart, as one web page that prints well; replaces an earlier report of this command' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l keep -d 'Keep the data and logs of the local nodes, and print their directory'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -s y -l yes -d 'Skip the confirmation prompt'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l allow-outage -d 'Proceed even if the other nodes have no quorum (more than half of the voting nodes) without the leader, so that the cluster cannot store records while the leader is down. Such an outage does not fail the drill'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -s v -l verbose -d 'Also show the steps of each failover, the medians, and the checks'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -l force -d 'Let the report overwrite any file'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand failover-drill" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -s o -l out -d 'The stego image to write, or `-` for standard output' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l cover -d 'Cover image [default: a built-in photo, which is public]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l format -d 'Output format: png, jpeg or auto [default: from the extension of --out]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l method -d 'Steganography method: lsb, adaptive or jpeg [default: jpeg for JPEG output; otherwise adaptive with a passphrase, lsb without]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l bits -d 'Hidden bits per sample (one colour value of a pixel), 1 to 4. More bits hold more, but are easier to detect. Only lsb supports more than 1' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l passphrase-file -d 'Read the passphrase from this file, or `-` for standard input. The whole file is the passphrase, even if it has several lines. A newline at the end of a text is ignored' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l metadata -d 'The cover\'s metadata to keep: none, no-location or all [default: none]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -s f -l force -d 'Overwrite an existing file'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l robust -d 'Hide up to 4 KiB so that it survives being sent as a photo in a messenger'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -s p -l passphrase -d 'Ask for the passphrase on the terminal, even if standard input is redirected'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l no-passphrase -d 'Do not encrypt the secret. Anybody who has the image can then extract it, or replace it'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -l json -d 'Print a line of JSON'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand embed" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -s o -l out -d 'Where to write the file: a name, an existing directory, or `-` for standard output' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -l passphrase-file -d 'Read the passphrase from this file, or `-` for standard input. The whole file is the passphrase, even if it has several lines. A newline at the end of a text is ignored' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -s f -l force -d 'Overwrite existing files'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -s p -l passphrase -d 'Ask for the passphrase on the terminal, even if standard input is redirected'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -l json -d 'Print a line of JSON for each image'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand extract" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand reader" -s o -l out -d 'The file to write; `-` is standard output' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand reader" -s f -l force -d 'Overwrite an existing file'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand reader" -l json -d 'Print the result as JSON'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand reader" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -l encrypted -d 'Make the JSON output assume that the file is encrypted with a passphrase. The text output always assumes a passphrase'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -l robust -d 'Also test how much the cover holds with `embed --robust`; takes about a second'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -l json -d 'Print a line of JSON for each cover, with the capacity of every method'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand capacity" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l for -d 'Recipient of a copy: a name, or `Name <address>`; may be repeated' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l for-file -d 'A list of recipients; `-` is standard input' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l title -d 'Name of the image in the ledger [default: its path below the directory argument, or its file name]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -s o -l out -d 'The directory for the copies; `-` writes a single copy to standard output [default: the image\'s directory]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l format -d 'Format of the copies: jpeg, png, webp, or auto (a JPEG or a HEIC gives a JPEG, a lossy WebP or AVIF a WebP, and a lossless image a PNG)' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l background -d 'Fill transparent areas: white or black' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l metadata -d 'The image\'s metadata to keep: all, no-location or none. Previews are always removed [default: no-location]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -s r -l recursive -d 'Also mark the images in subdirectories; --out gets the same subdirectories'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -s f -l force -d 'Make new copies, also for recipients who have one, and overwrite existing files'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l init -d 'Begin a ledger on this machine, unless you have one'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -l json -d 'Print a line of JSON for each copy'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand mark" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l original -d 'Your unmarked original, or a directory of originals; may be repeated' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l report -d 'Write the evidence for one image as a self-contained web page' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l blind -d 'Use none of the node\'s references'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -s r -l recursive -d 'Also search subdirectories, for images and for originals'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -s f -l force -d 'Overwrite an existing report'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l stale -d 'Read from the first node that responds, even without a quorum (more than half of the voting nodes). That node may lack the newest changes'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -l json -d 'Print a line of JSON for each image'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand trace" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand init" -l data-dir -d 'The node\'s data directory [default: ~/.local/share/stegcluster/node]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand init" -l id -d 'The node\'s name [default: n1]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand init" -l config -d 'The cluster.yaml with which the node will run' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand init" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand init" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand use" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand use" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get forget" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get forget" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get forget" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get forget" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get forget" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get forget" -f -a "list" -d 'List records, newest first'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get forget" -f -a "get" -d 'Show one record'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and not __fish_seen_subcommand_from list get forget" -f -a "forget" -d 'Erase a recipient\'s name from every node\'s disk and from later backups'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l limit -d 'Maximum number of records to list' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l for -d 'Only the copies for this recipient. Give the whole name; case is ignored. A name or a mail address shows everybody who has it, and `Name <address>` one of them' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l image -d 'Only the records of this file: an unchanged copy, or an original. This also works if you have changed the original\'s metadata, such as its keywords' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l since -d 'Only the records since a date (2026-03-01, in UTC), since an RFC 3339 time, or within a duration (7d, 12h)' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l after -d 'Continue a listing after the record with this id' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l all -d 'List every matching record'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -s v -l verbose -d 'Show the whole id, the node and the method of each record'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l stale -d 'Read from the first node that responds, even without a quorum (more than half of the voting nodes). That node may lack the newest changes'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -l json -d 'Print a line of JSON for each record'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from list" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -l stale -d 'Read from the first node that responds, even without a quorum (more than half of the voting nodes). That node may lack the newest changes'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -l json -d 'Print a line of JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from get" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from forget" -l for -d 'The recipient\'s whole name; case does not matter. `Name <address>` chooses one of several people, and `Name <>` the one without an address' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from forget" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from forget" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from forget" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from forget" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from forget" -s y -l yes -d 'Do not ask. Needed without a terminal'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from forget" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand records; and __fish_seen_subcommand_from forget" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and not __fish_seen_subcommand_from list rotate" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and not __fish_seen_subcommand_from list rotate" -f -a "list" -d 'Show the id, creation time and state of each key'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and not __fish_seen_subcommand_from list rotate" -f -a "rotate" -d 'Retire the active key, and mark with a new one'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from list" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from list" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from list" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from list" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from list" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from list" -l stale -d 'Read from the first node that responds, even without a quorum (more than half of the voting nodes). That node may lack the newest changes'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from list" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from rotate" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from rotate" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from rotate" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from rotate" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from rotate" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand keys; and __fish_seen_subcommand_from rotate" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and not __fish_seen_subcommand_from create verify restore" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and not __fish_seen_subcommand_from create verify restore" -f -a "create" -d 'Back up the ledger, the watermark keys and the references to a file'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and not __fish_seen_subcommand_from create verify restore" -f -a "verify" -d 'Verify that a backup is unchanged and can be restored'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and not __fish_seen_subcommand_from create verify restore" -f -a "restore" -d 'Restore keys, records and references from a backup'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -s o -l out -d 'Where to write the backup; `-` is standard output' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -l cluster-secret-file -d 'Encrypt the keys and the references with the secret in this file, which you keep elsewhere. `openssl rand -hex 32` makes a secret [default: the nodes\' --cluster-secret-file, if any]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -s f -l force -d 'Overwrite an existing file'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -l stale -d 'Save the ledger of the first node that responds, even without a quorum (more than half of the voting nodes). That node may lack the newest records'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -l no-references -d 'Leave out the references, which take about 400 kB for each image. The restored ledger then needs the originals for small leaks, and for the check for forgeries'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from create" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from verify" -l head -d 'Also check the backup against this head, a hash that you saved earlier' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from verify" -l cluster-secret-file -d 'Also check that this secret decrypts the watermark keys and the references' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from verify" -l json -d 'Print a line of JSON for each backup'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from verify" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from restore" -l servers -d 'Trusted nodes to connect to, separated by commas' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from restore" -l config -d 'A cluster.yaml, which may list the nodes, and name their CA and data directory' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from restore" -l token-file -d 'A file whose first line is your token, and nothing else. You need it if the nodes were started with `serve --tokens` [default: the file in STEGCLUSTER_TOKEN_FILE, else the token in STEGCLUSTER_TOKEN]' -r
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from restore" -l ca -d 'For nodes with HTTPS: the certificate of the CA (certificate authority), or their self-signed certificate. Addresses without a scheme then use https:// [default: the certificate that the config file names, or that the node on this machine uses]' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from restore" -l cluster-secret-file -d 'The secret that decrypts the watermark keys, if `backup verify` says that they need one' -r -F
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from restore" -l partial -d 'Restore as much as possible, even if the secret or a key is lost, or references are damaged'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from restore" -l init -d 'Begin a ledger on this machine, unless you have one'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from restore" -l json -d 'Print JSON instead of text'
complete -c stegcluster -n "__fish_stegcluster_using_subcommand backup; and __fish_seen_subcommand_from restore" -s h -l help -d 'Print help (see more with \'--help\')'
