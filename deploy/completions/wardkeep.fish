# Print an optspec for argparse to handle cmd's options that are independent of any subcommand.
function __fish_wardkeep_global_optspecs
    string join \n supervisor= o/output= tls-dir= timeout= log-format= v/verbose h/help V/version
end

function __fish_wardkeep_needs_command
    # Figure out if the current invocation already has a command.
    set -l cmd (commandline -opc)
    set -e cmd[1]
    argparse -s (__fish_wardkeep_global_optspecs) -- $cmd 2>/dev/null
    or return
    if set -q argv[1]
        # Also print the command, so this can be used to figure out what it is.
        echo $argv[1]
        return 1
    end
    return 0
end

function __fish_wardkeep_using_subcommand
    set -l cmd (__fish_wardkeep_needs_command)
    test -z "$cmd"
    and return 1
    contains -- $cmd[1] $argv
end

complete -c wardkeep -n "__fish_wardkeep_needs_command" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_needs_command" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_needs_command" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_needs_command" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_needs_command" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_needs_command" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -s V -l version -d 'Print version'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "up" -d 'Run a service on this machine: supervised, hedged, and with a web UI'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "init" -d 'Write a wardkeep.toml for `wardkeep up`'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "serve" -d 'Run a supervisor or a node'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "proxy" -d 'Load-balance and hedge the calls of any client, on a local port'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "status" -d 'Show the whole fleet on one screen, problems first'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "graph" -d 'Show which service calls which, and the cause of any trouble'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "top" -d 'Watch the fleet live in the terminal'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "web" -d 'Watch and operate the fleet in a browser'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "node" -d 'List, show, restart, drain and forget nodes'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "ward" -d 'List, show, start, stop and restart wards, and read their logs'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "group" -d 'List, show and start groups of wards'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "config" -d 'Apply changed configuration files, and print their schemas'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "deploy" -d 'Try a new release beside the old one, and roll it out if it is no worse'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "upgrade" -d 'Continue with the wardkeep that is installed now, while programs keep running'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "requests" -d 'List recent, slow and failed requests, and show the attempts of one'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "error" -d 'List errors, and look one up by its ID'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "explain" -d 'Explain why a ward or node is in its state'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "events" -d 'List events, oldest first'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "call" -d 'Call a gRPC method with JSON, through server reflection'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "job" -d 'Add, list, show, retry and cancel jobs: calls that are stored until a node has carried them out'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "tls" -d 'Manage the certificates with which machines trust each other'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "store" -d 'Back up history and jobs, restore them, or move them to PostgreSQL'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "join" -d 'Get a certificate for this machine, with a token from `wardkeep tls token`'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "health" -d 'Check the gRPC health of a server'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "completions" -d 'Print a completion script for your shell'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "man-pages" -d 'Write man pages into a folder'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "copy-to" -d 'Copy this program into a folder, for init containers: the image has no cp'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "show" -d 'Show a node, ward, group or error'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "start" -d 'Start wards that are stopped or quarantined'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "stop" -d 'Stop wards; they stay stopped'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "restart" -d 'Restart nodes or wards'
complete -c wardkeep -n "__fish_wardkeep_needs_command" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l listen -d 'Address for callers. It may be public [default: 127.0.0.1:7600, or a free port]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l copies -d 'How many processes of the command share the calls [default: 1]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l workers -d 'How many requests each copy handles at once. Further ones wait in one queue' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l name -d 'Name of the command\'s ward [default: app]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l safe -d 'Methods without side effects, such as \'*/Get*,*/List*\'. They are hedged and repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l idempotent -d 'Methods that change something, but may run more than once' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l proto -d 'A .proto file with services, for servers without reflection. Can be repeated' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -s I -l proto-path -d 'A folder with files that those import. Can be repeated' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l http-listen -d 'Address for the web UI and metrics, or "off" [default: 127.0.0.1:7480, or a free port]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l config -d 'Configuration file [default: wardkeep.toml]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l affinity -d 'Send calls with the same value of this header to the same copy. For HTTP, also cookie:NAME' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l protocol -d 'What callers and servers speak [default: grpc]' -r -f -a "grpc\t'gRPC'
http\t'HTTP, with WebSockets'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l once -d 'Paths whose GET changes something, such as \'/login/*\'. They are never hedged, repeated or shadowed' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l trusted-proxy -d 'Believe the X-Forwarded-* headers of this address or network, such as 10.0.0.0/8. Can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l probe -d 'A server is ready when a GET of this path succeeds. A URL also names the Host [default: when it has answered once]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l access-log -d 'Write a line for each request to this file, or with - to standard output' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l access-log-format -d 'Format of those lines [default: json]' -r -f -a "json\t'One JSON object per line, with the names of OpenTelemetry'
combined\t'The combined format of Apache and nginx'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l docker -d 'Run in a compose project, and make wards of its services that have a label such as wardkeep.http'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l stop-first -d 'At a restart, stop the command before starting it again. Calls wait meanwhile'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l observe -d 'Repeat, refuse and replace nothing by wardkeep\'s own judgement, and record what it would have done'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l check -d 'Check the configuration, then exit'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l sticky -d 'Keep each visitor with one server, by a cookie of wardkeep\'s own'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l loose-affinity -d 'Use --affinity only for a cache: hedge and retry elsewhere, and avoid a busy server'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l http2 -d 'The servers speak HTTP/2, and not HTTP/1.1'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -l log-queries -d 'Keep the queries of requests, also for `wardkeep requests`. They often have secrets'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand up" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand init" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand init" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand init" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand init" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand init" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand init" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand init" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and not __fish_seen_subcommand_from supervisor node help" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and not __fish_seen_subcommand_from supervisor node help" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and not __fish_seen_subcommand_from supervisor node help" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and not __fish_seen_subcommand_from supervisor node help" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and not __fish_seen_subcommand_from supervisor node help" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and not __fish_seen_subcommand_from supervisor node help" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and not __fish_seen_subcommand_from supervisor node help" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and not __fish_seen_subcommand_from supervisor node help" -f -a "supervisor" -d 'Run a supervisor: it watches nodes, restarts their wards, and answers this command'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and not __fish_seen_subcommand_from supervisor node help" -f -a "node" -d 'Run a node that hosts the programs in a configuration file'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and not __fish_seen_subcommand_from supervisor node help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l config -d 'Configuration file (TOML)' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l listen -d 'Address to listen on [default: 127.0.0.1:7400; with a certificate, all addresses]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l http-listen -d 'Address for metrics over HTTP, or "off" [default: 127.0.0.1:7480, if it is free]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l data-dir -d 'Directory for the history [default: none; the history is lost when the supervisor ends]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l join-secret -d 'In Kubernetes: keep a valid token for pods of this role in this Secret. Can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l advertise -d 'Where other supervisors reach this one [default: where it listens, or the name of this machine]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l public-metrics -d 'Let everyone who reaches the HTTP port read the metrics, also without TLS'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l insecure -d 'Allow an address that other machines can reach. Nothing is encrypted, and anyone who connects can make changes'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -l check -d 'Check the configuration, then exit'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from supervisor" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l config -d 'Configuration file (TOML)' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l listen -d 'Address to listen on [default: 127.0.0.1:7500; with a certificate, all addresses]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l token-file -d 'Join with the token in this file, unless the node has a valid certificate' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l name -d 'Name of the node [default: the name in its certificate, or that of the machine]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l observe -d 'Repeat, refuse and replace nothing by wardkeep\'s own judgement, and record what it would have done'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l insecure -d 'Allow an address that other machines can reach. Nothing is encrypted'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -l check -d 'Check the configuration, then exit'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from node" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from help" -f -a "supervisor" -d 'Run a supervisor: it watches nodes, restarts their wards, and answers this command'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from help" -f -a "node" -d 'Run a node that hosts the programs in a configuration file'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand serve; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l config -d 'Configuration file (TOML), with policies for single methods' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l listen -d 'Address to listen on [default: 127.0.0.1:7600]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l directory -d 'Address of the supervisor that knows the nodes [default: as --supervisor; with --member none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l member -d 'A server: HOST:PORT, `unix:PATH`, or `dns:///HOST:PORT` for all addresses of a name. With `SERVICE=` in front, it is for that gRPC service or HTTP host only. Can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l workers -d 'How many requests each member handles at once. Further ones wait in one queue' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l member-ca -d 'Use TLS for members, and trust the authority in this file (PEM)' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l member-cert -d 'Certificate to show to members (PEM)' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l member-key -d 'Key of that certificate (PEM)' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l member-server-name -d 'Name in the certificates of members [default: the host of each]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l affinity -d 'Send calls with the same value of this header to the same member. For HTTP, also cookie:NAME' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l service -d 'Pass on calls to this gRPC service or HTTP ward only. Can be repeated [default: all gRPC services]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l safe -d 'Methods without side effects, such as \'*/Get*,*/List*\'. They are hedged and repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l idempotent -d 'Methods that change something, but may run more than once' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l proto -d 'A .proto file with services, for servers without reflection. Can be repeated' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -s I -l proto-path -d 'A folder with files that those import. Can be repeated' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l policy -d 'How to send calls that may be repeated [default: hedged]' -r -f -a "single\t'One node. Another one is tried only if the first cannot be reached'
all\t'Several nodes at once. The first good reply wins'
hedged\t'One node first. The next one is tried if it is late or fails'
tied\t'Like hedged, but once one node begins to work, the others drop the request'
quorum\t'Several nodes at once. Enough of them must give the same reply'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -s n -l attempts -d 'Most attempts of one call [default: 2; for hedged 4 while many are slow; for quorum 3]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l service-config -d 'File with a gRPC service config (JSON, gRFC A6)' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l http-listen -d 'Address for metrics over HTTP, and for `wardkeep requests --proxy` [default: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l web-listen -d 'Address for browsers, which speak gRPC-Web [default: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l allow-origin -d 'Let pages of this origin make calls, such as `https://app.example.com`. Can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l token-file -d 'Join with the token in this file, unless there is a valid certificate' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l name -d 'Name with which it joins [default: the name of the machine]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l protocol -d 'What callers and servers speak [default: grpc]' -r -f -a "grpc\t'gRPC'
http\t'HTTP, with WebSockets'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l once -d 'Paths whose GET changes something, such as \'/login/*\'. They are never hedged, repeated or shadowed' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l trusted-proxy -d 'Believe the X-Forwarded-* headers of this address or network, such as 10.0.0.0/8. Can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l probe -d 'A server is ready when a GET of this path succeeds. A URL also names the Host [default: when it has answered once]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l access-log -d 'Write a line for each request to this file, or with - to standard output' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l access-log-format -d 'Format of those lines [default: json]' -r -f -a "json\t'One JSON object per line, with the names of OpenTelemetry'
combined\t'The combined format of Apache and nginx'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l member-tls -d 'Use TLS for members, and trust the system\'s authorities'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l observe -d 'Repeat and refuse nothing by wardkeep\'s own judgement, and record what it would have done'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l allow-credentials -d 'Let those pages send cookies and other credentials'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l insecure -d 'Let everyone who reaches the proxy make calls with its rights, without TLS'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l check -d 'Check the configuration, then exit'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l sticky -d 'Keep each visitor with one server, by a cookie of wardkeep\'s own'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l loose-affinity -d 'Use --affinity only for a cache: hedge and retry elsewhere, and avoid a busy server'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l http2 -d 'The servers speak HTTP/2, and not HTTP/1.1'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -l log-queries -d 'Keep the queries of requests, also for `wardkeep requests`. They often have secrets'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand proxy" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand status" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand status" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand status" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand status" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand status" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand status" -s a -l all -d 'List every node and ward, even in a large fleet'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand status" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand status" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand graph" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand graph" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand graph" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand graph" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand graph" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand graph" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand graph" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand top" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand top" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand top" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand top" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand top" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand top" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand top" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand web" -l port -d 'Port on 127.0.0.1 [default: any free one]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand web" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand web" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand web" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand web" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand web" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand web" -l open -d 'Open the link in your browser'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand web" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand web" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -f -a "ls" -d 'List nodes'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -f -a "show" -d 'Show one node and its wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -f -a "restart" -d 'Restart nodes: drain each one, then start its process again with the same PID'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -f -a "drain" -d 'Take a node out of service: it takes no new calls and finishes those it has'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -f -a "undrain" -d 'Put a drained node back into service'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -f -a "forget" -d 'Remove nodes that will not come back from the list'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and not __fish_seen_subcommand_from ls show restart drain undrain forget help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -l state -d 'Only entries in this state, for example running or missing; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -l sort -d 'Sort by this column: names from A to Z, others with the newest or largest first' -r -f -a "name\t'Names from A to Z. Wards of a node stay in start order'
age\t'Latest start first'
restarts\t'Most restarts first'
memory\t'Most memory first (process wards only)'
cpu\t'Highest CPU use first (process wards only)'
work\t'Most work in progress first'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -s r -l reverse -d 'Reverse the order'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from ls" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from show" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from show" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from show" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from show" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from show" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from show" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from show" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l batch -d 'Number of nodes to restart at the same time' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l pause -d 'Pause between batches' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l drain-timeout -d 'How long work in progress may take to finish [default: the longest grace of a ward, plus 10s]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l all -d 'All connected nodes'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l keep-drain -d 'Keep a drained node drained after its restart'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from restart" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -l drain-timeout -d 'How long work in progress may take to finish [default: the longest grace of a ward, plus 10s]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from drain" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from undrain" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from undrain" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from undrain" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from undrain" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from undrain" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from undrain" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from undrain" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from undrain" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from undrain" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from undrain" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -l left -d 'All nodes that have left (were shut down cleanly)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from forget" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from help" -f -a "ls" -d 'List nodes'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from help" -f -a "show" -d 'Show one node and its wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from help" -f -a "restart" -d 'Restart nodes: drain each one, then start its process again with the same PID'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from help" -f -a "drain" -d 'Take a node out of service: it takes no new calls and finishes those it has'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from help" -f -a "undrain" -d 'Put a drained node back into service'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from help" -f -a "forget" -d 'Remove nodes that will not come back from the list'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand node; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -f -a "ls" -d 'List wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -f -a "show" -d 'Show one ward'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -f -a "start" -d 'Start wards that are stopped or quarantined'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -f -a "stop" -d 'Stop wards; they stay stopped until you start them'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -f -a "logs" -d 'Print the latest output of a process ward (an external program)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -f -a "restart" -d 'Restart wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -f -a "unblock" -d 'Unblock requests that all nodes refuse because they crashed processes'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and not __fish_seen_subcommand_from ls show start stop logs restart unblock help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -l state -d 'Only entries in this state, for example running or missing; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -l sort -d 'Sort by this column: names from A to Z, others with the newest or largest first' -r -f -a "name\t'Names from A to Z. Wards of a node stay in start order'
age\t'Latest start first'
restarts\t'Most restarts first'
memory\t'Most memory first (process wards only)'
cpu\t'Highest CPU use first (process wards only)'
work\t'Most work in progress first'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -s r -l reverse -d 'Reverse the order'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from ls" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from show" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from show" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from show" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from show" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from show" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from show" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from show" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -l all -d 'On all nodes that have the ward'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from start" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -l all -d 'On all nodes that have the ward'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from stop" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -l since -d 'Begin at this time, also with lines that the node has on disk: 1d, 10m or 2026-01-31T12:00:00Z' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -s n -l limit -d 'Begin with the newest N lines of each node' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -s f -l follow -d 'Keep printing new lines until Ctrl-C, also after restarts'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from logs" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -l all -d 'On all nodes that have the ward'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -l together -d 'Restart all of them at the same time, not one by one'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -l force -d 'Start the release in the files even if a deploy has rejected it'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from restart" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -l all -d 'On all nodes that have the ward'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from unblock" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from help" -f -a "ls" -d 'List wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from help" -f -a "show" -d 'Show one ward'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from help" -f -a "start" -d 'Start wards that are stopped or quarantined'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from help" -f -a "stop" -d 'Stop wards; they stay stopped until you start them'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from help" -f -a "logs" -d 'Print the latest output of a process ward (an external program)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from help" -f -a "restart" -d 'Restart wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from help" -f -a "unblock" -d 'Unblock requests that all nodes refuse because they crashed processes'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand ward; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -f -a "ls" -d 'List groups'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -f -a "show" -d 'Show one group'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -f -a "start" -d 'Start all wards of a group, one by one, after the group gave up or was stopped'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and not __fish_seen_subcommand_from ls show start help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -l state -d 'Only groups in this state: well, or gave-up' -r -f -a "well\t''
gave-up\t''"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -l sort -d 'Sort by this column: names from A to Z, or most restarts first' -r -f -a "name\t'Names from A to Z'
restarts\t'Most restarts within the period first'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from ls" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from show" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from show" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from show" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from show" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from show" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from show" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from show" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from start" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from start" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from start" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from start" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from start" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from start" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from start" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from start" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from start" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from start" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from help" -f -a "ls" -d 'List groups'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from help" -f -a "show" -d 'Show one group'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from help" -f -a "start" -d 'Start all wards of a group, one by one, after the group gave up or was stopped'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand group; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and not __fish_seen_subcommand_from apply schema help" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and not __fish_seen_subcommand_from apply schema help" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and not __fish_seen_subcommand_from apply schema help" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and not __fish_seen_subcommand_from apply schema help" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and not __fish_seen_subcommand_from apply schema help" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and not __fish_seen_subcommand_from apply schema help" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and not __fish_seen_subcommand_from apply schema help" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and not __fish_seen_subcommand_from apply schema help" -f -a "apply" -d 'Read configuration files again, show what has changed, and apply it'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and not __fish_seen_subcommand_from apply schema help" -f -a "schema" -d 'Print the JSON Schema of a kind of file, for editors'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and not __fish_seen_subcommand_from apply schema help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -l dry-run -d 'Show what would change, and change nothing'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -l trial -d 'First try each changed program with `serve`, as `wardkeep deploy` does, then apply the rest'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -l force -d 'Also apply changes that lead to a release that a deploy has rejected'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from apply" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from schema" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from schema" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from schema" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from schema" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from schema" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from schema" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from schema" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from help" -f -a "apply" -d 'Read configuration files again, show what has changed, and apply it'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from help" -f -a "schema" -d 'Print the JSON Schema of a kind of file, for editors'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand config; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l expect-change -d 'A difference that is intended: SERVICE/METHOD, or with :FIELD, :@status or :@latency; a field such as acme.Thumb.width; or @memory. Can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l shadow -d 'Also shadow this unary method. Both releases then carry out each call; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l requests -d 'Repeat these calls during the trial. For HTTP, a path or URL on each line; for gRPC, {"method": ..., "request": ...}' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l calls -d 'How many calls have to be compared [default: 300]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l within -d 'How long a stage may wait for its calls [default: 2m, or 10s with --allow-unproven]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l warm-up -d 'Ignore the latency of a new process for this long after it starts [default: 2s]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l image -d 'For containers: deploy this image, such as shop:1.4 [default: the name that they were made with]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l watch -d 'Watch the service for this long after the rollout, and roll back if it begins to fail' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l release -d 'A name for the new release. Nodes that join later know it by WARDKEEP_RELEASE=NAME' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l undo -d 'Stop the deploy in progress. If there is none, roll back the last deploy'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l further -d 'Undo the last deploy that has passed, even if a later one was stopped'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l accept-changes -d 'Accept all that has changed in the replies, and nothing that is broken'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l diff -d 'Show an example of each group of differences. It has contents of real replies'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l allow-unproven -d 'Roll out even if there are too few calls. A release that proves worse is still stopped'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l share-volumes -d 'Let old and new containers write to the service\'s volumes at the same time'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand deploy" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand upgrade" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand upgrade" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand upgrade" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand upgrade" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand upgrade" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand upgrade" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand upgrade" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand upgrade" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand upgrade" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand upgrade" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l slower-than -d 'Only those that took this long or longer, such as 2s' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l route -d 'Only those with this text in their route, path or gRPC method' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l since -d 'Only those since then: how long ago (10m, 2h), or a time (2026-01-31T12:00:00Z)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -s n -l limit -d 'Only the newest N [default: 20; with --since, 1000]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l proxy -d 'Ask a proxy that has no supervisor, at the address of its --http-listen' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -s f -l follow -d 'Keep printing requests as they end, until Ctrl-C'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l failed -d 'Only those that failed, were refused, or whose caller left'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l slow -d 'Only those that took 100ms or longer'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l hedged -d 'Only those that were sent more than once: hedged or retried'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -l would-have -d 'Only those that would have been hedged, retried or limited without --observe'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand requests" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -f -a "ls" -d 'List errors, grouped by cause: how often, where, and the ID of the latest'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -f -a "show" -d 'Show one error: what the user saw, what happened, and the stack across machines'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -f -a "symbolize" -d 'Add function names to the stack of an error from a stripped binary'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and not __fish_seen_subcommand_from ls show symbolize help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from ls" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from ls" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from ls" -l sort -d 'Sort by this column: latest first, or most frequent first' -r -f -a "last\t'Latest first'
count\t'Most frequent first'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from ls" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from ls" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from ls" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from ls" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from ls" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from ls" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from ls" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from show" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from show" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from show" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from show" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from show" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from show" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from show" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from symbolize" -l exe -d 'The unstripped binary of the same build, or its `objcopy --only-keep-debug` file' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from symbolize" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from symbolize" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from symbolize" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from symbolize" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from symbolize" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from symbolize" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from symbolize" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from help" -f -a "ls" -d 'List errors, grouped by cause: how often, where, and the ID of the latest'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from help" -f -a "show" -d 'Show one error: what the user saw, what happened, and the stack across machines'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from help" -f -a "symbolize" -d 'Add function names to the stack of an error from a stripped binary'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand error; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand explain" -s n -l limit -d 'Only the newest N events [default: 100]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand explain" -l since -d 'Only events since then: how long ago (10m, 2h), or a time (2026-01-31T12:00:00Z)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand explain" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand explain" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand explain" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand explain" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand explain" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand explain" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand explain" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -s n -l limit -d 'Begin with the newest N events' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -l since -d 'Only events since then: how long ago (10m, 2h), or a time (2026-01-31T12:00:00Z)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -l node -d 'Only this node, or nodes whose names begin with NODE; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -s l -l label -d 'Only nodes with this label, zone or machine; can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -l ward -d 'Only events of this ward: NODE/WARD, or WARD if only one node has it' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -l kind -d 'Only events of this kind, for example ward_restart (KIND in -o wide); can be repeated' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -s f -l follow -d 'Keep printing new events until Ctrl-C'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand events" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l each -d 'Send one request for each line of this file ("-": standard input), and print one reply per line' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -s j -l jobs -d 'With --each: how many requests to have in progress at a time' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l skip -d 'With --each: leave out the first N requests' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l unanswered -d 'With --each: write the requests without an answer to this file, also after Ctrl-C, to send them again later' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -s n -l copies -d 'Number of nodes to send the request to; the first good reply wins [default: 2; with quorum: 3]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l policy -d 'How the request is sent to nodes [default: single; with -n: all]' -r -f -a "single\t'One node. Another one is tried only if the first cannot be reached'
all\t'Several nodes at once. The first good reply wins'
hedged\t'One node first. The next one is tried if it is late or fails'
tied\t'Like hedged, but once one node begins to work, the others drop the request'
quorum\t'Several nodes at once. Enough of them must give the same reply'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l delay -d 'With hedged and tied: how long to wait before trying the next node [default: 50ms; tied: 2ms]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l equal -d 'With quorum: number of equal replies needed [default: more than half]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l address -d 'Call this server directly, without a supervisor' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l unordered -d 'With --each: print replies as they come, so that a slow request holds up no others'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -l idempotent -d 'Allow sending the request more than once, although the method is not declared idempotent'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand call" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "add" -d 'Store a call to any unary gRPC method; a node carries it out as soon as one is ready'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "ls" -d 'List jobs, the newest first'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "show" -d 'Show one job, and its reply if it is done'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "retry" -d 'Run jobs again, even those that are done; running ones are left alone'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "cancel" -d 'Cancel jobs, including those that are running'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "purge" -d 'Remove jobs that are done, dead or cancelled, with their requests and replies'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "queues" -d 'List queues, their limits, and how many jobs they have'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "schedules" -d 'List the schedules of the supervisor\'s file, with their last result and their next time'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "pause" -d 'Pause a queue: no more of its jobs start'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "resume" -d 'Resume a paused queue'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "limit" -d 'Set a queue\'s concurrency, rate limit, tries, timeout and retention'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and not __fish_seen_subcommand_from add ls show retry cancel purge queues schedules pause resume limit help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l each -d 'Add one job for each line of this file; `-` reads standard input' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l skip -d 'With --each: leave out the first N requests' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l id -d 'Idempotency key, a UUID or any text: if you repeat the command with it, no job is added twice' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l in -d 'Do not begin before this time has passed' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l key -d 'Replaces a job for this method with the same key, if that is still waiting' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l queue -d 'Name of its queue; you can pause a queue, and limit it [default: the service]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l priority -d 'Jobs with a higher priority begin first' -r -f -a "critical\t'Before all others'
normal\t'The default'
batch\t'After all others'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l tries -d 'How often it may fail before it is dead [default: as its queue says]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l try-timeout -d 'How long each try may take [default: as its queue says]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l keep -d 'How long it is kept after its end [default: as its queue says]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l repeatable -d 'The method may be carried out more than once, although it is not declared idempotent'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -l wait -d 'Wait for the reply, at most for --timeout, and print it'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from add" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -l state -d 'Only jobs in this state; can be repeated' -r -f -a "waiting\t'It has not begun yet'
running\t'A node works on it'
failed\t'It has failed, and will be tried again'
done\t'It was carried out'
dead\t'It has failed, and is not tried again'
cancelled\t'It was cancelled'
held\t'It is from a backup, may have run since, and must not be repeated'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -l queue -d 'Only jobs of this queue' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -s n -l limit -d 'Maximum number of jobs to list' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -l all -d 'List all of them'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from ls" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from show" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from show" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from show" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from show" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from show" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from show" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from show" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -l state -d 'Only jobs in this state; can be repeated' -r -f -a "waiting\t'It has not begun yet'
running\t'A node works on it'
failed\t'It has failed, and will be tried again'
done\t'It was carried out'
dead\t'It has failed, and is not tried again'
cancelled\t'It was cancelled'
held\t'It is from a backup, may have run since, and must not be repeated'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -l queue -d 'Only jobs of this queue' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -l include-unknown -d 'Include jobs that must not be repeated and whose outcome is unknown'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from retry" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -l state -d 'Only jobs in this state; can be repeated' -r -f -a "waiting\t'It has not begun yet'
running\t'A node works on it'
failed\t'It has failed, and will be tried again'
done\t'It was carried out'
dead\t'It has failed, and is not tried again'
cancelled\t'It was cancelled'
held\t'It is from a backup, may have run since, and must not be repeated'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -l queue -d 'Only jobs of this queue' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -l include-unknown -d 'Include jobs that must not be repeated and whose outcome is unknown'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from cancel" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -l state -d 'Only jobs in this state; can be repeated' -r -f -a "waiting\t'It has not begun yet'
running\t'A node works on it'
failed\t'It has failed, and will be tried again'
done\t'It was carried out'
dead\t'It has failed, and is not tried again'
cancelled\t'It was cancelled'
held\t'It is from a backup, may have run since, and must not be repeated'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -l queue -d 'Only jobs of this queue' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -l include-unknown -d 'Include jobs that must not be repeated and whose outcome is unknown'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from purge" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from queues" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from queues" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from queues" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from queues" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from queues" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from queues" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from queues" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from schedules" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from schedules" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from schedules" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from schedules" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from schedules" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from schedules" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from schedules" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from pause" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from pause" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from pause" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from pause" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from pause" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from pause" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from pause" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from resume" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from resume" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from resume" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from resume" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from resume" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from resume" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from resume" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -l concurrency -d 'How many of its jobs run at the same time' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -l rate -d 'How many of its jobs begin in a period: `100/s`, `20/5m`, or `off`' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -l key-rate -d 'How many jobs with the same key begin in a period' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -l tries -d 'How often each of its jobs may fail before it is dead [default: 25]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -l try-timeout -d 'How long each try may take, or `off` [default: off]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -l keep -d 'How long its jobs are kept after their end; dead ones at least 30 days [default: 1d]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from limit" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "add" -d 'Store a call to any unary gRPC method; a node carries it out as soon as one is ready'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "ls" -d 'List jobs, the newest first'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "show" -d 'Show one job, and its reply if it is done'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "retry" -d 'Run jobs again, even those that are done; running ones are left alone'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "cancel" -d 'Cancel jobs, including those that are running'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "purge" -d 'Remove jobs that are done, dead or cancelled, with their requests and replies'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "queues" -d 'List queues, their limits, and how many jobs they have'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "schedules" -d 'List the schedules of the supervisor\'s file, with their last result and their next time'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "pause" -d 'Pause a queue: no more of its jobs start'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "resume" -d 'Resume a paused queue'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "limit" -d 'Set a queue\'s concurrency, rate limit, tries, timeout and retention'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand job; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -f -a "init" -d 'Create an authority on the supervisor\'s machine, and a token for the first node'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -f -a "token" -d 'Create a token with which a machine can join'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -f -a "ls" -d 'List certificates, and tokens that can still be used'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -f -a "revoke" -d 'Revoke a token or a certificate'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -f -a "rotate" -d 'Replace the authority and all certificates, without an outage'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -f -a "renew" -d 'Renew the certificate of this machine if it is due. Nodes and Rust clients do this by themselves'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -f -a "status" -d 'Show the certificate of this machine'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and not __fish_seen_subcommand_from init token ls revoke rotate renew status help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l name -d 'Host name or IP address at which other machines reach the supervisor, with its port unless that is 7400' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l lifetime -d 'How long certificates are valid. They are renewed after a third of it' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l ttl -d 'Any number of machines can use the token for this long [default: one machine, within a day]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l token-file -d 'Write the token to this file instead of printing it' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -l ephemeral -d 'For pods and containers that come and go: one replaces an earlier one of its name, and none is reported for a certificate that expires'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from init" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l role -d 'What the machine may do' -r -f -a "node\t''
client\t''
operator\t''
viewer\t''
proxy\t''"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l name -d 'The only name that can join with it. It replaces a machine with that name [default: any free name]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l ttl -d 'Any number of machines can use the token for this long [default: one machine, within a day]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l token-file -d 'Write the token to this file instead of printing it' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -l ephemeral -d 'For pods and containers that come and go: one replaces an earlier one of its name, and none is reported for a certificate that expires'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from token" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from ls" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from ls" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from ls" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from ls" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from ls" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from ls" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from ls" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from ls" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from ls" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from ls" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from revoke" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from revoke" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from revoke" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from revoke" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from revoke" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from revoke" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from revoke" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from revoke" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from revoke" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from revoke" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -l finish -d 'Stop trusting the old authority, once all machines use the new one'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -l force -d 'Finish although machines still use the old authority. They have to join again'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from rotate" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from renew" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from renew" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from renew" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from renew" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from renew" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from renew" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from renew" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from renew" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from renew" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from renew" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from status" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from status" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from status" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from status" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from status" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from status" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from status" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from status" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from status" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from status" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from help" -f -a "init" -d 'Create an authority on the supervisor\'s machine, and a token for the first node'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from help" -f -a "token" -d 'Create a token with which a machine can join'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from help" -f -a "ls" -d 'List certificates, and tokens that can still be used'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from help" -f -a "revoke" -d 'Revoke a token or a certificate'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from help" -f -a "rotate" -d 'Replace the authority and all certificates, without an outage'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from help" -f -a "renew" -d 'Renew the certificate of this machine if it is due. Nodes and Rust clients do this by themselves'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from help" -f -a "status" -d 'Show the certificate of this machine'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand tls; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and not __fish_seen_subcommand_from export import help" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and not __fish_seen_subcommand_from export import help" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and not __fish_seen_subcommand_from export import help" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and not __fish_seen_subcommand_from export import help" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and not __fish_seen_subcommand_from export import help" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and not __fish_seen_subcommand_from export import help" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and not __fish_seen_subcommand_from export import help" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and not __fish_seen_subcommand_from export import help" -f -a "export" -d 'Write history, jobs and certificate authority to standard output'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and not __fish_seen_subcommand_from export import help" -f -a "import" -d 'Import an export from standard input into an empty store, completely or not at all'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and not __fish_seen_subcommand_from export import help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -l data-dir -d 'Data directory of a supervisor. It takes precedence over --store' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from export" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -l data-dir -d 'Data directory of a supervisor. It takes precedence over --store' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -l store -d 'PostgreSQL database that several supervisors share: postgres://USER@HOST/DATABASE' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -l store-password-file -d 'File with the password for the database [default: the variable PGPASSWORD]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -l store-secret-file -d 'File with the secret that encrypts the certificate authority in the database' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -l no-hold -d 'Do not hold any jobs. Use it only if no supervisor has used the exported store since the export, and none will'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from import" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from help" -f -a "export" -d 'Write history, jobs and certificate authority to standard output'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from help" -f -a "import" -d 'Import an export from standard input into an empty store, completely or not at all'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand store; and __fish_seen_subcommand_from help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -l token-file -d 'Read the token from this file' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -l name -d 'Name in the certificate. A node must have the same name [default: the name of the machine]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -l host -d 'Host name at which clients reach this node; can be repeated [default: its IP address]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -l address -d 'Where this machine reaches the supervisor, if not at the address in the token' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand join" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand health" -l address -d 'Address of the server [default: the supervisor]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand health" -l service -d 'Name of the service to check [default: the server as a whole]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand health" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand health" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand health" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand health" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand health" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand health" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand health" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand completions" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand completions" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand completions" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand completions" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand completions" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand completions" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand completions" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand man-pages" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand man-pages" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand man-pages" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand man-pages" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand man-pages" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand man-pages" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand man-pages" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand copy-to" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand copy-to" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand copy-to" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand copy-to" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand copy-to" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand copy-to" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand copy-to" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand show" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand show" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand show" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand show" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand show" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand show" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand show" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand start" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand start" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand start" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand start" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand start" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand start" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand start" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand start" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand start" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand start" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand stop" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand stop" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand stop" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand stop" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand stop" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand stop" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand stop" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand stop" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand stop" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand stop" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand restart" -l reason -d 'Reason to record in the history' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand restart" -l supervisor -d 'Address of the supervisor, or several with commas [default: that of `wardkeep up` in this folder, the one you have joined, or http://127.0.0.1:7400; `serve node`: none]' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand restart" -s o -l output -d 'Output format' -r -f -a "table\t'A table. Columns that do not fit the terminal are left out'
wide\t'A table with all columns'
json\t'One JSON document'
jsonl\t'One JSON document per line'
name\t'Only names, one per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand restart" -l tls-dir -d 'Directory with your certificate [default: ~/.config/wardkeep/tls; for root /etc/wardkeep/tls]' -r -F
complete -c wardkeep -n "__fish_wardkeep_using_subcommand restart" -l timeout -d 'How long to wait for an answer, or for a change to take effect (500ms, 30s, 2m)' -r
complete -c wardkeep -n "__fish_wardkeep_using_subcommand restart" -l log-format -d 'Format of log lines' -r -f -a "text\t'Plain text'
json\t'One JSON object per line'"
complete -c wardkeep -n "__fish_wardkeep_using_subcommand restart" -l detach -d 'Return at once, without waiting for the change to take effect'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand restart" -s y -l yes -d 'Skip the confirmation prompt'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand restart" -s v -l verbose -d 'Log more; -vv logs everything'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand restart" -s h -l help -d 'Print help (see more with \'--help\')'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "up" -d 'Run a service on this machine: supervised, hedged, and with a web UI'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "init" -d 'Write a wardkeep.toml for `wardkeep up`'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "serve" -d 'Run a supervisor or a node'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "proxy" -d 'Load-balance and hedge the calls of any client, on a local port'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "status" -d 'Show the whole fleet on one screen, problems first'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "graph" -d 'Show which service calls which, and the cause of any trouble'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "top" -d 'Watch the fleet live in the terminal'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "web" -d 'Watch and operate the fleet in a browser'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "node" -d 'List, show, restart, drain and forget nodes'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "ward" -d 'List, show, start, stop and restart wards, and read their logs'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "group" -d 'List, show and start groups of wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "config" -d 'Apply changed configuration files, and print their schemas'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "deploy" -d 'Try a new release beside the old one, and roll it out if it is no worse'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "upgrade" -d 'Continue with the wardkeep that is installed now, while programs keep running'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "requests" -d 'List recent, slow and failed requests, and show the attempts of one'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "error" -d 'List errors, and look one up by its ID'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "explain" -d 'Explain why a ward or node is in its state'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "events" -d 'List events, oldest first'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "call" -d 'Call a gRPC method with JSON, through server reflection'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "job" -d 'Add, list, show, retry and cancel jobs: calls that are stored until a node has carried them out'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "tls" -d 'Manage the certificates with which machines trust each other'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "store" -d 'Back up history and jobs, restore them, or move them to PostgreSQL'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "join" -d 'Get a certificate for this machine, with a token from `wardkeep tls token`'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "health" -d 'Check the gRPC health of a server'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "completions" -d 'Print a completion script for your shell'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "man-pages" -d 'Write man pages into a folder'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "copy-to" -d 'Copy this program into a folder, for init containers: the image has no cp'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "show" -d 'Show a node, ward, group or error'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "start" -d 'Start wards that are stopped or quarantined'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "stop" -d 'Stop wards; they stay stopped'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "restart" -d 'Restart nodes or wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and not __fish_seen_subcommand_from up init serve proxy status graph top web node ward group config deploy upgrade requests error explain events call job tls store join health completions man-pages copy-to show start stop restart help" -f -a "help" -d 'Print this message or the help of the given subcommand(s)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from serve" -f -a "supervisor" -d 'Run a supervisor: it watches nodes, restarts their wards, and answers this command'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from serve" -f -a "node" -d 'Run a node that hosts the programs in a configuration file'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from node" -f -a "ls" -d 'List nodes'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from node" -f -a "show" -d 'Show one node and its wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from node" -f -a "restart" -d 'Restart nodes: drain each one, then start its process again with the same PID'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from node" -f -a "drain" -d 'Take a node out of service: it takes no new calls and finishes those it has'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from node" -f -a "undrain" -d 'Put a drained node back into service'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from node" -f -a "forget" -d 'Remove nodes that will not come back from the list'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from ward" -f -a "ls" -d 'List wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from ward" -f -a "show" -d 'Show one ward'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from ward" -f -a "start" -d 'Start wards that are stopped or quarantined'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from ward" -f -a "stop" -d 'Stop wards; they stay stopped until you start them'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from ward" -f -a "logs" -d 'Print the latest output of a process ward (an external program)'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from ward" -f -a "restart" -d 'Restart wards'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from ward" -f -a "unblock" -d 'Unblock requests that all nodes refuse because they crashed processes'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from group" -f -a "ls" -d 'List groups'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from group" -f -a "show" -d 'Show one group'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from group" -f -a "start" -d 'Start all wards of a group, one by one, after the group gave up or was stopped'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from config" -f -a "apply" -d 'Read configuration files again, show what has changed, and apply it'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from config" -f -a "schema" -d 'Print the JSON Schema of a kind of file, for editors'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from error" -f -a "ls" -d 'List errors, grouped by cause: how often, where, and the ID of the latest'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from error" -f -a "show" -d 'Show one error: what the user saw, what happened, and the stack across machines'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from error" -f -a "symbolize" -d 'Add function names to the stack of an error from a stripped binary'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "add" -d 'Store a call to any unary gRPC method; a node carries it out as soon as one is ready'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "ls" -d 'List jobs, the newest first'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "show" -d 'Show one job, and its reply if it is done'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "retry" -d 'Run jobs again, even those that are done; running ones are left alone'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "cancel" -d 'Cancel jobs, including those that are running'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "purge" -d 'Remove jobs that are done, dead or cancelled, with their requests and replies'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "queues" -d 'List queues, their limits, and how many jobs they have'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "schedules" -d 'List the schedules of the supervisor\'s file, with their last result and their next time'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "pause" -d 'Pause a queue: no more of its jobs start'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "resume" -d 'Resume a paused queue'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from job" -f -a "limit" -d 'Set a queue\'s concurrency, rate limit, tries, timeout and retention'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from tls" -f -a "init" -d 'Create an authority on the supervisor\'s machine, and a token for the first node'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from tls" -f -a "token" -d 'Create a token with which a machine can join'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from tls" -f -a "ls" -d 'List certificates, and tokens that can still be used'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from tls" -f -a "revoke" -d 'Revoke a token or a certificate'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from tls" -f -a "rotate" -d 'Replace the authority and all certificates, without an outage'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from tls" -f -a "renew" -d 'Renew the certificate of this machine if it is due. Nodes and Rust clients do this by themselves'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from tls" -f -a "status" -d 'Show the certificate of this machine'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from store" -f -a "export" -d 'Write history, jobs and certificate authority to standard output'
complete -c wardkeep -n "__fish_wardkeep_using_subcommand help; and __fish_seen_subcommand_from store" -f -a "import" -d 'Import an export from standard input into an empty store, completely or not at all'
