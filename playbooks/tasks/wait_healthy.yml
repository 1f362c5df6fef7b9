---
# Runs between two hosts: the next host is upgraded only once the cluster is healthy again. Backups do not count.
- name: Wait until the cluster is healthy
  delegate_to: localhost
  connection: local
  vars:
    ansible_become: false
  block:
    - name: Check the cluster's health
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['check', 'availability'] }}"
      register: first_check
      changed_when: false
      failed_when: first_check.stdout | default('') == ''

    - name: Say what the playbook waits for
      ansible.builtin.debug:
        msg: "{{ first_check.stdout_lines }}"
      when: first_check.rc != 0

    - name: Wait until the cluster is healthy
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['check', 'availability'] }}"
      register: check
      until: check.rc == 0
      retries: "{{ health_retries | default(60) }}"
      delay: 2
      changed_when: false
      when: first_check.rc != 0
