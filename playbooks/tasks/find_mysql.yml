---
# Find mysqld's unit, socket and programs, for the variables in vars/common.yml. The inventory comes first, then what
# `raftctl bootstrap` has found, then a search on the host.
- name: Find Python
  ansible.builtin.import_tasks: find_python.yml

- name: Read the controller's configuration
  ansible.builtin.slurp:
    src: "{{ raftctl_directory }}/controller.yaml"
  register: controller_file
  failed_when: false  # there is none before the bootstrap and after an uninstall

- name: Find MySQL
  ansible.builtin.command:
    argv:
      - sh
      - -s
      - --
      - "{{ raftctl_mysql_service | default(mysql_settings.service) | default(controller.services.mysqld_unit) | default('', true) }}"
      - "{{ raftctl_mysql_socket | default(mysql_settings.socket) | default(controller.mysql.socket) | default('', true) }}"
    stdin: "{{ lookup('file', 'find_mysql.sh') }}"
  vars:
    controller: "{{ controller_file.content | default('') | b64decode | from_yaml or {} }}"
  register: mysql_search
  changed_when: false
  check_mode: false
