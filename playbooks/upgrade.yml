---
# Rolling upgrade: the replicas first, then a switchover, then the old primary. It stops at the first failure: run it again to
# continue. A replica may be newer than its source, but never older. So the old primary comes last, right after the switchover.
- name: Clean up after an interrupted upgrade
  hosts: "{{ cluster | default('all') }}"
  become: true
  gather_facts: false
  ignore_unreachable: true
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars: &common
    mysql_packages: [mysql-server]
    mysql_package_state: latest
    mysqld_program: "{{ mysql_found.mysqld }}"
    script_programs: /usr/local/lib/raftctl-upgrade
    mysql_unit: "{{ mysql_service }}"
  tasks:
    - name: Look for the mark of an unfinished upgrade
      ansible.builtin.stat:
        path: "{{ script_programs }}"
      register: left

    - name: Start MySQL
      when: left.stat is defined and left.stat.exists
      block:
        - name: Find MySQL
          ansible.builtin.import_tasks: tasks/find_mysql.yml

        - name: Start MySQL
          ansible.builtin.import_tasks: tasks/change_unit.yml
          vars:
            unit_state: started

- name: Find the replicas and the primary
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

    - name: Read the cluster's status
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['-o', 'json', 'status'] }}"
      register: status
      changed_when: false

    - name: Read the cluster's settings
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['-o', 'json', 'config', 'show'] }}"
      register: config_before
      changed_when: false

    - name: Group the replicas and the primary
      ansible.builtin.add_host:
        name: "{{ item.name }}"
        groups: "{{ 'upgrade_last' if item.name == (status.stdout | from_json).primary else 'upgrade_first' }}"
      loop: "{{ (status.stdout | from_json).members | rejectattr('role', 'equalto', 'witness') }}"
      loop_control:
        label: "{{ item.name }}"
      changed_when: false

- name: Upgrade the replicas one by one
  hosts: upgrade_first
  become: true
  gather_facts: true
  gather_subset: [min]
  serial: 1
  max_fail_percentage: 0
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars: *common
  tasks:
    - name: Upgrade
      ansible.builtin.include_tasks: tasks/upgrade_member.yml

- name: Upgrade the old primary
  hosts: upgrade_last
  become: true
  gather_facts: true
  gather_subset: [min]
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars: *common
  tasks:
    - name: Check whether the packages would change
      ansible.builtin.package:
        name: "{{ mysql_packages }}"
        state: "{{ mysql_package_state }}"
      check_mode: true
      register: pending

    - name: Wait until the cluster is healthy  # noqa: no-handler
      ansible.builtin.include_tasks: tasks/wait_healthy.yml
      when: pending is changed

    - name: Make another member primary  # noqa: no-handler
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['switchover', '--yes'] }}"
      delegate_to: localhost
      connection: local
      vars:
        ansible_become: false
      when: pending is changed
      changed_when: true

    - name: Upgrade
      ansible.builtin.include_tasks: tasks/upgrade_member.yml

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

    # The switchover above counts as a person's, so raftctl has not switched back during the upgrade.
    - name: Let the primary return to the preferred zone
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['-o', 'json', 'config', 'set', '--yes', preference] }}"
      vars:
        preference: "failover.prefer_zone={{ (config_before.stdout | from_json).settings['failover.prefer_zone'] | to_json }}"
      when: (config_before.stdout | from_json).switches_back | default(false)
      register: preferred
      changed_when: preferred.rc == 0 and (preferred.stdout | from_json).changed
