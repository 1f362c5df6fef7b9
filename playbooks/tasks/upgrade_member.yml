---
# Upgrade one host: stop mysqld, install the new packages, start mysqld. It needs find_upgrade.yml.
#
# The package script of Debian's and Ubuntu's mysql-server starts its own mysqld during the upgrade and changes an account.
# That would be a transaction that no other member has. The script finds `mysqld` through PATH. So for this step only, PATH
# leads to a wrapper that adds --skip-log-bin. MySQL's unit is not changed, so the member itself never starts without a
# binary log, even if this playbook is interrupted.
- name: Wait until the cluster is healthy
  ansible.builtin.include_tasks: wait_healthy.yml
  when: inventory_hostname not in groups.upgrade_at_once | default([])

- name: Hand over
  ansible.builtin.import_tasks: hand_over.yml

- name: Upgrade MySQL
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
    - name: Upgrade the packages
      ansible.builtin.import_tasks: packages.yml
      vars:
        package_names: "{{ mysql_packages }}"
        package_state: "{{ mysql_package_state }}"
      environment:
        PATH: "{{ script_programs }}:{{ ansible_facts.env.PATH }}"
        APT_CONFIG: "{{ script_programs }}/apt.conf"
        NEEDRESTART_SUSPEND: "1"  # Ubuntu's needrestart would ask, or restart other services
  always:
    # The package's script may still need the wrapper, and may have a mysqld of its own on the data.
    - name: Check that the package manager has ended
      ansible.builtin.assert:
        that: package_result.timedout is not defined and 'expected time frame' not in package_result.msg | default('')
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

# A member that is too old to follow the primary may not be the only one, so the cluster need not be healthy after it.
- name: Prove the member before the next one is touched
  ansible.builtin.include_tasks: prove_member.yml
  when: inventory_hostname not in groups.upgrade_at_once | default([])
