---
# Find MySQL's packages, and whether an upgrade would change them.
- name: Find MySQL
  ansible.builtin.import_tasks: find_mysql.yml

# Any other package would replace this server, or install a second one beside it.
- name: Ask which package has mysqld
  ansible.builtin.command:
    argv: [sh, -s, --, "{{ mysqld_program }}"]
    stdin: "{{ lookup('file', 'mysql_packages.sh') }}"
  register: mysqld_package
  changed_when: false
  failed_when: false
  check_mode: false

- name: Check that MySQL comes from a package
  ansible.builtin.assert:
    that: mysqld_package.rc == 0
    fail_msg: >-
      no package has {{ mysqld_program }}, so this playbook cannot upgrade it. Replace the programs yourself, and run
      `raftctl restart NAME`: first for each replica, then for the primary
    quiet: true

- name: Check whether the packages would change
  ansible.builtin.import_tasks: packages.yml
  vars:
    package_names: "{{ mysql_packages }}"
    package_state: "{{ mysql_package_state }}"
    package_preview: true

- name: Note the answer
  ansible.builtin.set_fact:
    upgrade_pending: "{{ package_result is changed }}"
