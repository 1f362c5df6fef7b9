---
# Install MySQL and raftctl on new hosts, and restic if backups are on. A second run changes nothing.
- name: Install packages
  hosts: "{{ cluster | default('all') }}"
  become: true
  gather_facts: false
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    # mysql-server would replace another vendor's server.
    mysql_packages: "{{ [] if mysql_found.load_state == 'loaded' and mysql_found.mysqld is abs else ['mysql-server'] }}"
    brings_python: "{{ (playbook_dir ~ '/../../../../bundle.json') is file }}"
    python_package: "{{ 'python3.11' if brings_python else 'python3.15' }}"  # for Ansible alone, or for raftctl too
    mysql_unit: "{{ mysql_service }}"
    epel_package: epel-release
    backup_settings: "{{ raftctl_settings.backup if raftctl_settings.backup | default(none) is mapping else {} }}"
  tasks:
    - name: Find Python and MySQL
      ansible.builtin.import_tasks: tasks/find_mysql.yml

    - name: Gather facts
      ansible.builtin.setup:
        gather_subset: [min]

    - name: Look for a Python for raftctl, unless it brings its own
      when: not brings_python
      ansible.builtin.raw: sh -c {{ lookup('file', 'find_python.sh') | quote }} sh 15 ''
      register: recent_python
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Install Python
      when: recent_python.rc | default(0) != 0
      ansible.builtin.import_tasks: tasks/packages.yml
      vars:
        package_names: "{{ python_package }}"

    - name: Install what backups need
      ansible.builtin.include_tasks: tasks/install_restic.yml
      when: has_mysql and backup_settings.repository | default('none', true) != 'none'

    - name: Install and start MySQL
      when: has_mysql
      block:
        - name: Install MySQL
          when: mysql_packages | length > 0
          ansible.builtin.import_tasks: tasks/packages.yml
          vars:
            package_names: "{{ mysql_packages }}"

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
