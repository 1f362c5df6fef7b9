---
# Rolling upgrade: the replicas first, then a switchover, then the old primary. It stops at the first failure: run it again to
# continue. A replica may be newer than its source, but never older. So the old primary comes last, right after the switchover.
- name: Clean up after an interrupted upgrade
  hosts: "{{ cluster | default('all') }}"
  become: true
  gather_facts: false
  ignore_unreachable: true
  any_errors_fatal: true
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars: &common
    mysql_packages: "{{ mysqld_package.stdout_lines }}"  # those that are installed, whoever has made them
    mysql_package_state: latest
    mysql_upgrade_check: true
    mysqld_program: "{{ mysql_found.mysqld }}"
    script_programs: /usr/local/lib/raftctl-upgrade
    mysql_unit: "{{ mysql_service }}"
  tasks:
    - name: Find Python
      ansible.builtin.import_tasks: tasks/find_python.yml
      when: has_mysql

    - name: Look for the mark of an unfinished upgrade
      ansible.builtin.stat:
        path: "{{ script_programs }}"
      register: left
      when: has_mysql

    - name: Start MySQL
      when: left.stat is defined and left.stat.exists
      block:
        - name: Find MySQL
          ansible.builtin.import_tasks: tasks/find_mysql.yml

        # Its script may have a mysqld of its own on the data.
        - name: Wait until no package manager runs
          ansible.builtin.command:
            argv: [sh, -c, "! grep -Esqx 'apt-get|dpkg|dnf|yum|rpm' /proc/[0-9]*/comm"]
          register: package_manager
          until: package_manager.rc == 0
          retries: "{{ [package_seconds | int // 3, 1] | max }}"
          delay: 3
          changed_when: false
          check_mode: false

        - name: Let dpkg finish, with the wrapper of tasks/upgrade_member.yml
          ansible.builtin.command:
            argv:
              - sh
              - -c
              - '! command -v dpkg || PATH="$0:$PATH" DEBIAN_FRONTEND=noninteractive dpkg --force-confold --configure --pending'
              - "{{ script_programs }}"
            removes: "{{ script_programs }}/mysqld"
          timeout: "{{ package_seconds }}"

        - name: Start MySQL
          ansible.builtin.import_tasks: tasks/change_unit.yml
          vars:
            unit_state: started

        - name: Remove the mark
          ansible.builtin.file:
            path: "{{ script_programs }}"
            state: absent

- name: Find the replicas and the primary
  hosts: localhost
  connection: local
  gather_facts: false
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    ansible_become: false
  tasks:
    - name: Read the cluster's status
      ansible.builtin.import_tasks: tasks/read_status.yml

    - name: Read the cluster's settings
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['-o', 'json', 'config', 'show'] }}"
      register: config_before
      changed_when: false
      check_mode: false

    # After a failover or an interruption, a member may be too old to follow the primary. Only its upgrade makes the cluster healthy.
    - name: Group the members
      ansible.builtin.add_host:
        name: "{{ item.name }}"
        groups: "{{ 'upgrade_last' if item.name == cluster_status.primary else 'upgrade_at_once' if is_left_behind else 'upgrade_first' }}"
      vars:
        is_left_behind: >-
          {{ item.name in mysql_versions and cluster_status.primary in mysql_versions and item.mysql.state != 'replica'
             and mysql_versions[item.name] is version(mysql_versions[cluster_status.primary], '<') }}
      loop: "{{ cluster_status.members | rejectattr('role', 'equalto', 'witness') }}"
      loop_control:
        label: "{{ item.name }}"
      changed_when: false

- name: Check all hosts before the first server stops
  hosts: ~^upgrade_(at_once|first|last)$
  become: true
  gather_facts: false
  any_errors_fatal: true
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars: *common
  tasks:
    - name: Find the upgrade
      ansible.builtin.import_tasks: tasks/find_upgrade.yml

    - name: Ask which series of MySQL it brings
      ansible.builtin.command:
        argv: "{{ ['sh', '-s', '--'] + [mysql_packages] | flatten | join(',') | split(',') | map('trim') | list }}"
        stdin: "{{ lookup('file', 'next_series.sh') }}"
      register: next_series
      changed_when: false
      check_mode: false
      when: upgrade_pending

    - name: Check options and accounts for a new series  # noqa: run-once[task]
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['doctor', '--upgrade-to', item] }}"
      loop: "{{ ansible_play_hosts | map('extract', hostvars, 'next_series') | map(attribute='stdout', default='') | select | unique }}"
      when: mysql_upgrade_check | bool and mysql_versions.values() | reject('match', item ~ '[.]') | length > 0
      run_once: true
      delegate_to: localhost
      connection: local
      vars:
        ansible_become: false
        status: "{{ hostvars.localhost.status }}"
      changed_when: false
      check_mode: false

- name: Upgrade the members that are too old to follow the primary
  hosts: upgrade_at_once
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars: *common
  tasks:
    - name: Upgrade
      ansible.builtin.include_tasks: tasks/upgrade_member.yml
      when: upgrade_pending

- name: Upgrade the replicas one by one
  hosts: upgrade_first
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars: *common
  tasks:
    - name: Upgrade
      ansible.builtin.include_tasks: tasks/upgrade_member.yml
      when: upgrade_pending

- name: Upgrade the old primary
  hosts: upgrade_last
  become: true
  gather_facts: false
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars: *common
  tasks:
    - name: Upgrade
      ansible.builtin.include_tasks: tasks/upgrade_member.yml
      when: upgrade_pending

- name: Upgrade the controllers one by one
  hosts: localhost
  connection: local
  gather_facts: false
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    ansible_become: false
  tasks:
    - name: Wait until the cluster is healthy
      ansible.builtin.include_tasks: tasks/wait_healthy.yml

    - name: Install this machine's version of raftctl on the hosts
      ansible.builtin.import_tasks: tasks/bootstrap.yml

    - name: Let the primary return to the preferred zone
      ansible.builtin.import_tasks: tasks/prefer_zone_again.yml
