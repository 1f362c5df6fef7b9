---
# Runs after a member has changed, before the next one is touched.
- name: Wait until the cluster is healthy
  ansible.builtin.include_tasks: wait_healthy.yml

- name: Rehearse a failover
  ansible.builtin.command:
    argv: "{{ raftctl_command + raftctl_cluster + ['member', 'rehearse', inventory_hostname] }}"
  delegate_to: localhost
  connection: local
  vars:
    ansible_become: false
  changed_when: false
