---
# Remove raftctl from the hosts of a cluster. What is left is plain MySQL replication: the primary stays writable, and the
# replicas go on, also after a restart. Nothing fails over any more. MySQL's settings get the values that they had before
# `raftctl bootstrap`, so writes wait for acknowledgements only if they did then. A virtual IP stays on the primary until
# its host restarts.
#
# If no server accepts writes, for example because the majority is lost, choose the one that will: -e uninstall_primary=NAME
#
# To uninstall only some hosts of a cluster that goes on: --limit HOST,...
#
# A MySQL group (engine: group) goes on by itself. Its members start read-only: one that restarts is in no group, and the
# others may have elected another primary.
- name: Uninstall
  hosts: "{{ cluster | default('all') }}"
  become: true
  gather_facts: false
  any_errors_fatal: true
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    in_group: "{{ raftctl_settings.engine | default('semi-sync') == 'group' }}"
    read_only_values: "{{ ansible_play_hosts_all | map('extract', hostvars, 'mysql_read_only') | map(attribute='stdout', default='') }}"
    read_only: "{{ dict(ansible_play_hosts_all | zip(read_only_values)) }}"  # '1', '0', or '' without MySQL
    some_hosts: "{{ ansible_play_hosts_all | length < groups[cluster] | length }}"
    named: "{{ uninstall_primary | default('none' if some_hosts else '') }}"  # none: the primary stays in the cluster
    chosen: "{{ named if '0' not in read_only_values else '' }}"
    is_primary: "{{ not in_group and (read_only[inventory_hostname] == '0' or inventory_hostname == chosen) }}"
    leave_vip: [/opt/raftctl/raftctl, controller, leave-vip, --config, "{{ raftctl_directory }}/controller.yaml"]
    # On a shared witness, raftctl-controller-NAME.service runs from /opt/raftctl-NAME. "": this cluster has no unit here.
    controller_unit: "{{ controller_search.stdout }}"
    runtime: "/opt/{{ controller_unit | regex_replace('^raftctl-controller(.*)[.]service$', 'raftctl\\1') }}"
    option_directories: [/etc/mysql/mysql.conf.d, /etc/mysql/conf.d, /etc/my.cnf.d]
  tasks:
    - name: Check the confirmation
      ansible.builtin.assert:
        that: cluster is defined and uninstall_confirm | default('') == cluster
        fail_msg: confirm with -e cluster=NAME -e uninstall_confirm=NAME
      run_once: true

    - name: Find this cluster's controller
      ansible.builtin.import_tasks: tasks/find_controller.yml

    - name: Find MySQL
      ansible.builtin.import_tasks: tasks/find_mysql.yml

    - name: Log in to MySQL
      ansible.builtin.import_tasks: tasks/log_in.yml
      when: has_mysql

    - name: Find the primary
      ansible.builtin.command:
        argv: "{{ mysql_command + ['--execute=SELECT @@GLOBAL.read_only'] }}"
        stdin: "{{ mysql_login }}"
      no_log: "{{ 'password' in mysql_login }}"  # Ansible logs stdin
      register: mysql_read_only
      changed_when: false
      check_mode: false
      when: has_mysql

    - name: Check that a server accepts writes
      ansible.builtin.assert:
        that: in_group or '0' in read_only_values or read_only[chosen] | default('') == '1' or chosen == 'none'
        fail_msg: >-
          no server accepts writes, and this would stay so. If `raftctl status` shows no way to repair the cluster, name the
          server that has all data: -e uninstall_primary=NAME
        quiet: true
      run_once: true

    - name: Check that no primary leaves a cluster that goes on
      ansible.builtin.assert:
        that: in_group or named != 'none' or '0' not in read_only_values
        fail_msg: >-
          one of these servers accepts writes, and would continue to do so beside the next primary. If you uninstall all hosts
          that still work, name this server: -e uninstall_primary=NAME. Otherwise, first run `raftctl switchover --to NAME` with
          a host that keeps raftctl
        quiet: true
      run_once: true

    # Without skip_replica_start, such a channel starts with mysqld. On a replica, it then writes errant transactions.
    - name: Look for the channels of outside sources
      ansible.builtin.command:
        argv: "{{ mysql_command + ['--execute=SELECT CHANNEL_NAME FROM performance_schema.replication_connection_configuration'] }}"
        stdin: "{{ mysql_login }}"
      no_log: "{{ 'password' in mysql_login }}"
      register: channels
      changed_when: false
      check_mode: false
      when: has_mysql

    - name: Check that no server is left with the channel of a source
      ansible.builtin.assert:
        that: of_sources | length == 0
        fail_msg: >-
          {{ inventory_hostname }} has the channel {{ of_sources | join(', ') }} of an outside source, which would start by itself
          without raftctl. First run `raftctl source remove NAME`, which applies or keeps what the channel has received. If
          raftctl does not work on this host any more, copy the channel's relay logs, and run STOP REPLICA FOR CHANNEL
          '{{ of_sources | first | default('') }}'; RESET REPLICA ALL FOR CHANNEL '{{ of_sources | first | default('') }}' there
        quiet: true
      vars:
        of_sources: "{{ channels.stdout_lines | default([]) | select('match', 'raftctl_source_') | list }}"

    # Such a server may look healthy, and only this file says that it lacks rows.
    - name: Look for the mark of incomplete data
      ansible.builtin.stat:
        path: "{{ raftctl_directory }}/state/rebuilding"
      register: incomplete

    - name: Check that no server is left with incomplete data
      ansible.builtin.assert:
        that: not incomplete.stat.exists
        fail_msg: >-
          {{ inventory_hostname }} has incomplete data, after an unfinished CLONE or a power cut in a catch-up. Wait until raftctl has
          rebuilt it. If you will not use its data again, delete {{ raftctl_directory }}/state/rebuilding there
        quiet: true

    # Before the units stop: without them, the address would expire within seconds.
    - name: Leave the virtual IP on the primary
      ansible.builtin.command:
        argv: "{{ leave_vip + (['--take'] if is_primary else []) }}"
        removes: "{{ raftctl_directory }}/state/vip.json"
      register: left_vip
      failed_when: left_vip is failed and left_vip.rc | default(0) != 2  # 2: an earlier run has deleted raftctl
      when: named != 'none' and (is_primary or read_only[inventory_hostname] == '0')

    - name: Keep the controller from handing the primary over when it stops
      ansible.builtin.command:
        argv: [touch, "{{ raftctl_directory }}/restart-pending"]
        removes: "{{ raftctl_directory }}/controller.yaml"

    # A witness has no watchdog, and systemctl does nothing at all if one of the units does not exist.
    - name: Stop both units together, because each restarts the other
      ansible.builtin.command:
        argv: "{{ ['systemctl', 'disable', '--now', controller_unit] + (['raftctl-watchdog.service'] if has_mysql else []) }}"
      register: stopped
      changed_when: stopped.rc == 0
      failed_when: false
      when: controller_unit != ''

    - name: Ask again which server accepts writes
      ansible.builtin.command:
        argv: "{{ mysql_command + ['--execute=SELECT @@GLOBAL.read_only'] }}"
        stdin: "{{ mysql_login }}"
      no_log: "{{ 'password' in mysql_login }}"
      register: read_only_now
      changed_when: false
      check_mode: false
      when: has_mysql

    - name: Check that there was no failover before all controllers had stopped
      ansible.builtin.assert:
        that: is_primary or in_group or read_only_now.stdout | default('') != '0'
        fail_msg: "{{ inventory_hostname }} has become the primary in the meantime: run this playbook again"
        quiet: true

    - name: Leave the virtual IP on a primary that the group has elected in the meantime
      ansible.builtin.command:
        argv: "{{ leave_vip + ['--take'] }}"
        removes: "{{ raftctl_directory }}/state/vip.json"
      vars:
        values_now: "{{ ansible_play_hosts_all | map('extract', hostvars, 'read_only_now') | map(attribute='stdout', default='') }}"
      register: moved_vip
      failed_when: moved_vip is failed and moved_vip.rc | default(0) != 2
      when:
        - in_group and named != 'none'
        - read_only[inventory_hostname] == '1' and read_only_now.stdout | default('') == '0'
        - values_now | select('eq', '0') | list | length == 1

    # This run or an earlier one may have left it there before a failover.
    - name: Remove the virtual IP from the replicas
      ansible.builtin.command:
        argv: [/opt/raftctl/raftctl, controller, release-vip, --config, "{{ raftctl_directory }}/controller.yaml"]
        removes: "{{ raftctl_directory }}/state/vip.json"
      register: released_vip
      failed_when: released_vip is failed and released_vip.rc | default(0) != 2
      when: not is_primary and read_only_now.stdout | default('') == '1'

    # This fails if a broken applier has left transactions in the relay log. That host then keeps its flusher, and replicates as before.
    - name: Connect the replicas directly to their source, and stop the flushers
      ansible.builtin.command:
        argv: [/opt/raftctl/raftctl, controller, leave-flusher, --config, "{{ raftctl_directory }}/controller.yaml"]
        removes: "{{ raftctl_directory }}/state/flusher.json"
      any_errors_fatal: false

    # A host may have no record of the earlier values.
    - name: Look for MySQL's earlier settings
      ansible.builtin.stat:
        path: "{{ raftctl_directory }}/earlier-values.json"
      register: earlier

    - name: Give MySQL its earlier settings back
      ansible.builtin.command:
        argv: "{{ give_back + (['--primary'] if is_primary else []) }}"
        removes: "{{ raftctl_directory }}/controller.yaml"
      vars:
        give_back: [/opt/raftctl/raftctl, controller, give-back, --config, "{{ raftctl_directory }}/controller.yaml"]
      when: earlier.stat.exists

    # A controller that was stopped a little later than the others may have made it read-only.
    - name: Let the primary accept writes
      ansible.builtin.command:
        argv: "{{ mysql_command + ['--execute=SET GLOBAL ' + semi_sync + 'offline_mode = OFF, read_only = OFF; ' + stay_open] }}"
        stdin: "{{ mysql_login }}"
      vars:  # a primary that you had to name may have no replica left
        semi_sync: "{{ '' if earlier.stat.exists and not named else 'rpl_semi_sync_source_enabled = OFF, ' }}"
        stay_open: RESET PERSIST IF EXISTS offline_mode  # `member remove` has persisted it
      no_log: "{{ 'password' in mysql_login }}"
      changed_when: stopped is changed
      when: is_primary and (stopped is changed or inventory_hostname == chosen)

    # These units exist only while they run. The repository stays as it is.
    - name: Stop the backup jobs
      ansible.builtin.command:
        argv: [systemctl, stop, raftctl-archive.service, raftctl-base.service]
      changed_when: false
      failed_when: false

    - name: Let MySQL purge expired binary logs again
      ansible.builtin.command:
        argv: [/opt/raftctl/raftctl, controller, release-binlogs, --config, "{{ raftctl_directory }}/controller.yaml"]
        removes: "{{ raftctl_directory }}/state/binlog-hold.json"

    - name: Delete the command, unless a package owns it or another cluster on this witness needs it
      ansible.builtin.command:
        argv: [sh, -s, --, /usr/bin/raftctl, "{{ runtime }}", /usr/local/lib/systemd/system]
        stdin: "{{ lookup('file', 'pass_command_on.sh') }}"
      register: command
      changed_when: command.stdout != ''
      failed_when: false
      when: controller_unit != ''

    - name: Delete raftctl's files
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop:
        - /usr/local/lib/systemd/system/raftctl-watchdog.service
        - /usr/local/lib/systemd/system/raftctl-flusher.service
        - "/etc/systemd/system/{{ mysql_service }}.d/raftctl.conf"
        - "{{ runtime }}"
        - "/usr/local/lib/systemd/system/{{ controller_unit }}"  # last: it tells the next run where the rest is
      when: controller_unit != ''

    # Saved transactions and kept directories may be the only copy of some rows. So may a directory of the DBA's.
    - name: Delete raftctl's state and secrets, but not the data that it has kept
      ansible.builtin.command:
        argv: "{{ ['find', root, '-depth'] + own + spared + ['(', '!', '-type', 'd', '-o', '-empty', ')', '-print', '-delete'] }}"
        removes: "{{ raftctl_directory }}"
      vars:
        root: "{{ raftctl_directory.rstrip('/') }}"
        own: ["(", "!", -path, "{{ root }}/*/*", -o, -path, "{{ root }}/state/*", -o, -path, "{{ root }}/tls/*", -o, -path, "{{ root }}/format-1/*", ")"]
        spared: ["!", -path, "*/state/saved-transactions/*", "!", -path, "*/state/kept/*"]
      register: deleted
      changed_when: deleted.stdout is match('/')

    # For a host without that record. MySQL still needs the other settings, such as server_id and the names of its logs.
    - name: Let MySQL replicate or accept writes again after a restart without raftctl
      ansible.builtin.replace:
        path: "{{ mysql_option_file }}"
        regexp: "(?m)^(# .*\\n)*(skip_replica_start{{ '|super_read_only|read_only' if is_primary else '' }}) = .*\\n"
      loop: "{{ option_directories | product(['zz-raftctl.cnf']) | map('join', '/') }}"
      loop_control:
        loop_var: mysql_option_file
      register: edited
      failed_when: edited is failed and edited.rc | default(0) != 257  # 257: there is no such file

    - name: Reload systemd
      ansible.builtin.systemd_service:
        daemon_reload: true
