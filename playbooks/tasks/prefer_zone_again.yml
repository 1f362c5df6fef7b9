---
# A playbook's switchover counts as a person's, so raftctl has not switched back since. `config_before` is from before it.
- name: Let the primary return to the preferred zone
  ansible.builtin.command:
    argv: "{{ raftctl_command + raftctl_cluster + ['-o', 'json', 'config', 'set', '--yes', preference] }}"
  delegate_to: localhost
  connection: local
  vars:
    ansible_become: false
    preference: "failover.prefer_zone={{ (config_before.stdout | from_json).settings['failover.prefer_zone'] | to_json }}"
  when: (config_before.stdout | from_json).switches_back | default(false)
  register: preferred
  changed_when: preferred.rc == 0 and (preferred.stdout | from_json).changed
