# An Ansible inventory: playbooks and raftctl read the same file.
# A group whose vars hold `raftctl:` is a cluster. Copy this to inventory.yaml, and enter your hosts.
# The comments under `raftctl:` show each setting with its default, except those marked "example". Remove the `# `
# only before a setting that you choose, and before its section: a value that stands here is kept when an upgrade
# brings a safer default.
all:
  children:
    orders:
      vars:
        ansible_user: dba                      # example; ansible_port, ansible_ssh_private_key_file as usual
        raftctl:
          # engine: semi-sync                  # or group (MySQL Group Replication): docs/understand/group-replication.md

          # How many replicas must have a transaction before its commit is acknowledged:
          # majority (half of the data hosts) | all | async (none: a failover may lose writes) | a number |
          # zone (one replica outside the primary's raftctl_zone)
          # durability: majority
          # When too few replicas are left: strict (a witness stands in for one; if that is not enough, commits wait) |
          # available (the number is lowered, and status says so). A new cluster must name one if strict would stop its
          # writes for one lost host, as in a MySQL group of two
          # durability_policy: strict
          # When a replica acknowledges: disk (once the transaction is synced there) | memory (once it has arrived:
          # a blackout can lose the last writes). See docs/understand/failures.md
          # acknowledge_from: disk

          # group:                             # only with `engine: group`; docs/reference/group.md explains the settings
            # group_name: 8a94f357-aab4-11f0-9a3c-02fc00000001   # example; default: raftctl chooses one
            # single_primary_mode: true
            # member_expel_timeout: 0          # seconds
            # unreachable_majority_timeout: 0  # seconds; 0: no limit
            # exit_state_action: OFFLINE_MODE  # READ_ONLY | OFFLINE_MODE | ABORT_SERVER
            # consistency: BEFORE_ON_PRIMARY_FAILOVER   # EVENTUAL | BEFORE | AFTER | BEFORE_AND_AFTER

          # vip:                               # a virtual IP that moves with the primary: docs/operate/applications.md
            # address: 192.0.2.50/24           # example; or IPv6
            # interface: eth0                  # example; default: the one in that subnet

          # raft:
            # election_timeout: 1s             # a host that falls silent is replaced after about one of these
            # heartbeat_interval: 300ms        # the longest pause; default: 0.3 of election_timeout, at most 300ms
            # log_batch_size: 100              # log entries in one message to a follower

          # failover:
            # automatic: true                  # false: raftctl only does what a person asks for
            # cooldown: 1m                     # between two failovers for the same cause, if replicas still hear the primary
            # prefer_zone: none                # a zone: the primary returns there once it has been well for one cooldown
            # max_outage: none                 # a duration: `raftctl check` warns if a failover would now take longer
            # fast_catch_up: true              # one member may apply a backlog without fsyncs; a power cut then costs its rebuild
            # A primary whose disk or network is slow: switchover (to a member that is clearly better) | warn (it stays)
            # when_slow: switchover

          # switchover:
            # grace: 3s                        # for open transactions to finish; at most 10m. 0s: switch at once, without a drain

          # rebuild:
            # max_bandwidth: none              # bytes a second for a full copy, such as 100M. none: MySQL's clone_max_* settings hold

          # witness:                           # not with `engine: group`
            # max_log: auto                    # the binary log that it keeps for an absent replica, such as 20G. auto: a share of its disk

          # checksum:
            # schedule: weekly                 # when the cluster compares all tables. As backup.schedule, or never
            # ignore: none                     # tables that may differ, such as percona.*, shop.tmp_*

          # monitoring:
            # enabled: true                    # Prometheus metrics at https://HOST:8008/metrics

          # mysql:
            # port: 3306                       # example. raftctl finds these three on each host, unless you name them
            # socket: /run/mysqld/mysqld.sock  # example
            # service: mysql.service           # example: mysqld's systemd unit
            # admin_user: root                 # creates raftctl's own accounts at bootstrap. Its password:
            # admin_password_file: /root/.mysql-password   # example; mode 0600. Or set
                                               # RAFTCTL_MYSQL_PASSWORD; neither for socket authentication

          # mysqld:                            # example: MySQL variables for all members, as in my.cnf. On a running
            # max_connections: 1000            # cluster, `raftctl config apply` sets them
            # innodb_buffer_pool_size: 2G

          # publish:                           # example: keep a name on the primary: docs/operate/applications.md
            # dns:                             # by dynamic updates (RFC 2136)
              # name: orders.db.example.com    # an A or AAAA record
              # server: ns1.example.com        # HOST or HOST:PORT of the zone's primary name server
              # key_file: /home/dba/orders.key # a TSIG key from `tsig-keygen`. On this machine, with mode 0600
              # ttl: 5s
            # consul:                          # the keys of Orchestrator, and the service CLUSTER-primary
              # address: http://127.0.0.1:8500 # as the data hosts reach it
              # token_file: /home/dba/orders.token   # optional. On this machine, with mode 0600
            # program: /etc/raftctl/publish    # on the data hosts, for anything else. Repeated until it exits with 0

          # hooks:                             # example: your programs on the hosts. They run as root: see docs/operate/notifications.md
            # before_switchover: /etc/raftctl/hooks/before_switchover  # on the primary; it can refuse
            # after_demote: /etc/raftctl/hooks/after_demote            # on the old primary, once it accepts no writes
            # after_promote: /etc/raftctl/hooks/after_promote          # on the new primary, once it accepts writes
            # fence: /etc/raftctl/hooks/fence  # runs where the Raft leader is, when neither controller nor mysqld of a
                                               # lost primary answers: $RAFTCTL_FENCE_MEMBER, $RAFTCTL_FENCE_ADDRESS
            # on_event: /etc/raftctl/hooks/on_event                    # gets each event as JSON: docs/reference/hooks.md

          # notify:                            # messages by chat, mail or webhook: docs/operate/notifications.md
            # level: warning                   # the least severe events to send: info | warning | critical
            # urls: ["slack://T0/B0/TOKEN"]    # example: Apprise URLs, a list or one string. They are secrets
            # urls_file: /home/dba/orders.urls # example: more URLs, one in each line. On this machine, with mode 0600

          # backup:                            # docs/operate/backups.md. After a change, run `raftctl bootstrap`
            # repository: none                 # restic's: a directory that all hosts share, sftp:USER@HOST:/PATH or
                                               # s3:https://HOST/BUCKET. With password_file, it turns backups on
            # password_file: /home/dba/orders.password   # example. On this machine, with mode 0600. Keep a copy elsewhere
            # env_file: /home/dba/orders.env   # example; likewise. Lines of NAME=VALUE for restic, such as AWS_ACCESS_KEY_ID
            # schedule: daily                  # base backups, in UTC: hourly | daily (at 02:00) | weekly (Sun 02:00) |
                                               # "02:30" | "Sun 02:30" | a duration such as 6h
            # verify_schedule: weekly          # when the cluster restores itself aside, and compares the rows. As
                                               # `schedule`, or never
            # keep: 14d                        # how far back a restore must reach, in d, h or s
            # archive_interval: 60s            # the longest time until a commit is in the repository
            # work_dir: /var/lib/mysql-keyring # on each host: room for one copy of the data, outside secure_file_priv
            # restic: /opt/restic/restic       # example; default: the restic in /usr/local/bin or /usr/bin

      hosts:
        # If several replicas have the same data, the highest raftctl_priority wins. Then the old primary's zone does.
        # raftctl_zone names what may fail as a whole, such as a data centre. failover.prefer_zone counts before priority.
        db1: {ansible_host: 192.0.2.11, raftctl_zone: a, raftctl_priority: 100}
        db2: {ansible_host: 192.0.2.12, raftctl_zone: b}
        db3: {ansible_host: 192.0.2.13, raftctl_zone: c}

    # Two servers with data, and a third machine that only votes.
    billing:
      vars:
        raftctl: {}
      hosts:
        bill[1:2]:                             # a range: bill1 and bill2, reached by these names
        bill-witness: {raftctl_role: witness}  # data | async (a replica that is never promoted) | witness

# Further variables of a host, with their defaults:
#   raftctl_address: ansible_host              where the other members reach it, if not at ansible_host
#   raftctl_vote: true                         false: an async member or a witness that does not count for the majority
#   raftctl_mysql_port, raftctl_mysql_socket, raftctl_mysql_service   if not the cluster's
#   raftctl_vip_interface                      if not the cluster's vip.interface
#   ansible_become: true                       sudo, without a password, when the user is not root
#   ansible_ssh_common_args: -J bastion        example; docs/reference/inventory.md lists all connection variables
#   ansible_python_interpreter: python3        if it is older than 3.15, raftctl looks for a newer one beside it
#   raftctl_raft_port: 8007
#   raftctl_api_port: 8008
#   raftctl_dir: /var/lib/raftctl
