---
- name: Read the cluster's status, once it has a primary
  ansible.builtin.command:
    argv: "{{ raftctl_command + raftctl_cluster + ['-o', 'json', 'status'] }}"
  delegate_to: localhost
  connection: local
  vars:
    ansible_become: false
  register: status
  until: status.rc == 0 and (status.stdout | from_json).primary is string
  retries: "{{ health_retries | default(60) }}"
  delay: 2
  changed_when: false
  check_mode: false
