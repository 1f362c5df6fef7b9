---
# Install MySQL and raftctl on new hosts, and restic if backups are on. A second run changes nothing.
- name: Install packages
  hosts: "{{ cluster | default('all') }}"
  become: true
  gather_subset: [min]
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    mysql_packages: [mysql-server]
    mysql_unit: "{{ mysql_service }}"
    epel_package: epel-release
    backup_settings: "{{ raftctl_settings.backup if raftctl_settings.backup | default(none) is mapping else {} }}"
  tasks:
    - name: Install Python for raftctl
      ansible.builtin.package:
        name: "{{ 'python3' if ansible_facts.python.version.minor >= 11 else 'python3.11' }}"  # beside the default one
        state: present
      timeout: "{{ package_seconds }}"

    - name: Install what backups need
      ansible.builtin.include_tasks: tasks/install_restic.yml
      when: has_mysql and backup_settings.repository | default('none', true) != 'none'

    - name: Install and start MySQL
      when: has_mysql
      block:
        - name: Install MySQL, time limit in seconds {{ package_seconds }}
          ansible.builtin.package:
            name: "{{ mysql_packages }}"
            state: present
          timeout: "{{ package_seconds }}"

        - name: Find MySQL
          ansible.builtin.import_tasks: tasks/find_mysql.yml

        - name: Start MySQL at boot
          ansible.builtin.systemd_service:
            name: "{{ mysql_unit }}"
            enabled: true

        - name: Start MySQL now
          ansible.builtin.import_tasks: tasks/change_unit.yml
          vars:
            unit_state: started

- name: Set up the cluster
  hosts: localhost
  connection: local
  gather_facts: false
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    ansible_become: false
  tasks:
    - name: Bootstrap
      ansible.builtin.import_tasks: tasks/bootstrap.yml
