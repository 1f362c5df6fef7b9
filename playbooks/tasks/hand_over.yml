---
# Switch over if this host is the primary now. A MySQL group refuses that if all others have a newer version: then the
# primary leaves the group when its unit stops, and the others elect its successor.
- name: Read the cluster's status
  ansible.builtin.import_tasks: read_status.yml

- name: Make another member primary
  ansible.builtin.command:
    argv: "{{ raftctl_command + raftctl_cluster + ['switchover', '--yes'] }}"
  delegate_to: localhost
  connection: local
  vars:
    ansible_become: false
    data_versions: "{{ cluster_servers | selectattr('role', 'equalto', 'data') | map(attribute='name') | map('extract', mysql_versions) }}"
  when:
    - cluster_status.primary == inventory_hostname
    - cluster_status.engine != 'group' or data_versions | select('version', mysql_versions[inventory_hostname], '<=') | length > 1
      or data_versions | length == 1
  changed_when: true
