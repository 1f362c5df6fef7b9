---
# Upgrade one host: stop mysqld, install the new packages, start mysqld. If it is the primary, the stop first makes another
# member primary.
#
# The package script of Debian's and Ubuntu's mysql-server starts its own mysqld during the upgrade and changes an account.
# That would be a transaction that no other member has. The script finds `mysqld` through PATH. So for this step only, PATH
# leads to a wrapper that adds --skip-log-bin. MySQL's unit is not changed, so the member itself never starts without a
# binary log, even if this playbook is interrupted.
- name: Find MySQL
  ansible.builtin.import_tasks: find_mysql.yml

# Otherwise the package manager would install a second MySQL beside it.
- name: Ask which package has mysqld
  ansible.builtin.command:
    argv: [sh, -c, 'file=$(readlink -f "$0"); dpkg-query --search "$file" || rpm --query --file "$file"', "{{ mysqld_program }}"]
  register: mysqld_package
  changed_when: false
  failed_when: false
  check_mode: false

- name: Check that MySQL comes from a package
  ansible.builtin.assert:
    that: mysqld_package.rc == 0
    fail_msg: >-
      no package has {{ mysqld_program }}, so this playbook cannot upgrade it. Replace the programs yourself: first on each
      replica, then on the old primary after `raftctl switchover`
    quiet: true

- name: Check whether the packages would change
  ansible.builtin.package:
    name: "{{ mysql_packages }}"
    state: "{{ mysql_package_state }}"
  check_mode: true
  register: upgrade_pending

- name: Wait until the cluster is healthy  # noqa: no-handler
  ansible.builtin.include_tasks: wait_healthy.yml
  when: upgrade_pending is changed

- name: Upgrade MySQL  # noqa: no-handler
  when: upgrade_pending is changed
  block:
    - name: Create the wrapper's directory, which also marks an unfinished upgrade
      ansible.builtin.file:
        path: "{{ script_programs }}"
        state: directory
        mode: "0755"

    - name: Stop MySQL
      ansible.builtin.import_tasks: change_unit.yml
      vars:
        unit_state: stopped

    - name: Read how it stopped
      ansible.builtin.command:
        argv: [systemctl, show, --property=ExecMainCode, --property=ExecMainStatus, "{{ mysql_unit }}"]
      register: ended
      changed_when: false

    # After a crash, a mysqld without its binary log would roll back transactions that are prepared and already logged.
    - name: Check that it stopped cleanly
      ansible.builtin.assert:
        that: "'ExecMainCode=1' in ended.stdout_lines and 'ExecMainStatus=0' in ended.stdout_lines"
        fail_msg: >-
          MySQL did not shut down cleanly ({{ ended.stdout_lines | join(', ') }}), so its packages were not upgraded.
          It starts again now: run this playbook again once `raftctl status` shows ok

    - name: Create the wrapper, which starts mysqld without a binary log
      ansible.builtin.copy:
        dest: "{{ script_programs }}/mysqld"
        content: |
          #!/bin/sh
          exec {{ mysqld_program }} "$@" --skip-log-bin
        mode: "0755"

    # apt sets its own PATH for dpkg.
    - name: Tell apt where the wrapper is
      ansible.builtin.copy:
        dest: "{{ script_programs }}/apt.conf"
        content: |
          DPkg::Path "{{ script_programs }}:/usr/sbin:/usr/bin:/sbin:/bin";
        mode: "0644"

    # The module answers all questions of the package manager, and gives up if another one holds the lock. But a package's
    # script may start MySQL's unit, and wait for ever.
    - name: Upgrade the packages, time limit in seconds {{ package_seconds }}
      ansible.builtin.package:
        name: "{{ mysql_packages }}"
        state: "{{ mysql_package_state }}"
      environment:
        PATH: "{{ script_programs }}:{{ ansible_facts.env.PATH }}"
        APT_CONFIG: "{{ script_programs }}/apt.conf"
        NEEDRESTART_SUSPEND: "1"  # Ubuntu's needrestart would ask, or restart other services
      timeout: "{{ package_seconds }}"
      register: upgraded
  always:
    # The package's script may still need the wrapper, and may have a mysqld of its own on the data.
    - name: Check that the package manager has ended
      ansible.builtin.assert:
        that: upgraded.timedout is not defined and 'expected time frame' not in upgraded.msg | default('')
        fail_msg: >-
          the package manager has not finished in {{ package_seconds }} s, and may still run on {{ inventory_hostname }}.
          See its log and `systemctl status {{ mysql_unit }}` there. Once it has ended, run this playbook again
        quiet: true

    - name: Start MySQL
      ansible.builtin.import_tasks: change_unit.yml
      vars:
        unit_state: started

    - name: Remove the wrapper
      ansible.builtin.file:
        path: "{{ script_programs }}"
        state: absent
